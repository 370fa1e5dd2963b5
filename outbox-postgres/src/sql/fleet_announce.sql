-- Caller: Fleet::announce. Locks: the relay's own rows. Index: relay_pkey, visitor_pkey.
-- $1 instance, $2 its configuration, $3 the start of every configuration of its process.
with visited as (update {schema}.visitor set config = $2 where instance = $1)
update {schema}.relay set config = $2 where instance = $1 and starts_with(config, $3) is not false
