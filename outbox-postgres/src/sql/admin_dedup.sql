-- Caller: DedupAdmin::holder. Locks: none. Index: dedup_pkey.
-- $1 topic, $2 dedup key.
select id, until from {schema}.dedup where hash = {schema}.dedup_hash($1, $2) and until > clock_timestamp()
