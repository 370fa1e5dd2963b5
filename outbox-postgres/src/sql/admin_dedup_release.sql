-- Caller: DedupAdmin::release_key. Locks: the key's row. Index: dedup_pkey.
-- $1 topic, $2 dedup key.
select {schema}.release_dedup($1, $2)
