-- Caller: census. Locks: none. Index: delivery_state_idx, parked_key_pkey.
-- $1 to $4 the spans, $5 the most rows of each. The columns are those of census::Probe.
select 0::int8,
       (select count(*) from (
               select e.topic, e.key from (values ('retrying'), ('parked'), ('dead')) w (state)
                cross join lateral (
                      select e.topic, e.key, e.blocks_key from {schema}.delivery e
                       where e.state = any (array[w.state]) and e.destination = s.destination
                       order by e.state, e.destination, e.seq limit $5) e
                where e.key is not null and (w.state <> 'dead' or e.blocks_key)
               union
               select k.topic, k.key from {schema}.parked_key k where k.destination = s.destination) blocked),
       0::int8, 0::int8, 0::int8, 0::int8, null::float8
  from unnest($1::text[], $2::text[], $3::int8[], $4::int8[]) with ordinality s (destination, state, lo, hi, n)
 order by s.n
