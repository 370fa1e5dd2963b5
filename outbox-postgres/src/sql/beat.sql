-- Caller: PostgresStore::beat, a few times each TTL. Locks: the relay's own row. Index: relay_pkey.
-- $1 instance, $2 the address by which this relay reaches the store.
-- It is one statement, and so one transaction, because every relay that stands by repeats it.
-- A relay that leads nothing opens no session. Its heartbeat records its address, so that it can
-- take over after a failover. A copy never matches started_at, and so records nothing.
with noted as (
    update {schema}.identity
       set places = places[greatest(cardinality(places) - 30, 1):] || $2::text
     where started_at = pg_postmaster_start_time() and $2::text <> all (places)),
beaten as (
    insert into {schema}.relay as r (instance, beat) values ($1, 1)
        on conflict (instance) do update set beat = r.beat + 1, beat_at = now()
    returning instance, beat)
select clock_timestamp(),
       (select json_agg(json_build_array(instance, beat) order by instance)
          from (select instance, beat from {schema}.relay where instance <> $1
                union all select instance, beat from beaten) relays),
       (select coalesce(json_agg(json_build_array(d.name, l.owner, coalesce(l.epoch, 0), d.paused,
                                                  d.control_version) order by d.name), '[]')
          from {schema}.destination d left join {schema}.lease l on l.destination = d.name)
