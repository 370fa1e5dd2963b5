-- Caller: Outbox::enqueue_once, in the service's own transaction. Locks: the dedup key's row,
-- unless a committed message holds it; then those of enqueue. Index: dedup_pkey.
-- $11: the transaction is known to be open. Otherwise an earlier write must prove that.
select {schema}.enqueue_once_bytes($1, pg_catalog.make_interval(secs => $2), $3, $4, $5, $6, $7, $8, $9, $10)
 where $11 or pg_catalog.pg_current_xact_id_if_assigned() is not null
