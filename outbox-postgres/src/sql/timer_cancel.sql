-- Caller: Outbox::cancel_timer, in the service's own transaction. Locks: the timer's row.
-- Index: timer_pkey.
-- $2: the transaction is known to be open. Otherwise an earlier write must prove that.
select {schema}.cancel_timer($1) where $2 or pg_catalog.pg_current_xact_id_if_assigned() is not null
