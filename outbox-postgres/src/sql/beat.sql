-- Caller: PostgresStore::beat, a few times each TTL. Locks: the relay's own row. Index: relay_pkey.
-- $1 instance, $2 the address by which this relay reaches the store.
-- A relay that leads nothing opens no session. Its heartbeat records its address, so that it can
-- take over after a failover. A copy never matches started_at, and so records nothing.
with noted as (
    update {schema}.identity
       set places = places[greatest(cardinality(places) - 30, 1):] || $2::text
     where started_at = pg_postmaster_start_time() and $2::text <> all (places))
insert into {schema}.relay as r (instance, beat) values ($1, 1)
    on conflict (instance) do update set beat = r.beat + 1, beat_at = now()
    returning clock_timestamp()
