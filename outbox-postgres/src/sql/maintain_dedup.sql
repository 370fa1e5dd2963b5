-- Caller: maintain. Locks: up to $1 expired dedup keys that no transaction holds.
-- Index: dedup_until.
select {schema}.maintain_dedup($1)
