-- Caller: Outbox::set_timer, in the service's own transaction. Locks: the timer's row.
-- Index: timer_pkey.
-- $13: the transaction is known to be open. Otherwise an earlier write must prove that.
select {schema}.set_timer_bytes($1, $2, $3, $4, $5, pg_catalog.make_interval(secs => $6), $7, $8,
                                pg_catalog.make_interval(secs => $9), $10, $11, $12)
 where $13 or pg_catalog.pg_current_xact_id_if_assigned() is not null
