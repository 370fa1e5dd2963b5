-- Caller: note_log. Locks: none. Index: destination_pkey, lease_pkey, relay_pkey.
-- $1 destination: the log it was delivered to, whether that was under the address that is declared,
-- and the live relay that leads it.
select d.log, d.log_address is not distinct from d.config ->> 'broker',
       (select r.instance from {schema}.lease l join {schema}.relay r on r.instance = l.owner
         where l.destination = d.name
           and r.beat_at > clock_timestamp() - make_interval(
                   secs => coalesce(nullif((r.report ->> 'lease_ttl_seconds')::float8, 0), 30)))
  from {schema}.destination d where d.name = $1
