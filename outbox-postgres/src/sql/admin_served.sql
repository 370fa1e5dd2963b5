-- Caller: destinations, doctor. Locks: none. Index: none, a handful of rows.
-- Returns the live relay that leads each destination, and the time since the destination's state
-- changed or its last leader went silent.
select d.name,
       coalesce((select array_agg(r.pattern order by r.id) from {schema}.route r
                  where r.destination = d.name and r.to_seq is null), '{}'),
       d.paused, {schema}.led_by(d.name),
       coalesce(extract(epoch from clock_timestamp() - greatest(l.changed_at, b.beat_at)), 0)::float8
  from {schema}.destination d
  left join {schema}.lease l on l.destination = d.name
  left join {schema}.heartbeats() b on b.instance = l.owner
 order by d.name
