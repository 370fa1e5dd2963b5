-- Caller: every transaction of a store that acts for a dashboard user. Locks: none. Index: none.
-- $1 the user. The default of audit.actor reads the setting, which ends with the transaction.
select set_config('outbox.actor', $1, true)
