-- Caller: every transaction of a store with a dashboard user or an audit detail. Locks: none.
-- Index: none.
-- $1 the user, $2 the detail. The defaults of audit read the settings, which end with the
-- transaction.
select set_config('outbox.actor', $1, true), set_config('outbox.detail', $2, true)
