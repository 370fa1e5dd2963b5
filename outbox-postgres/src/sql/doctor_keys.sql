-- Caller: doctor. Locks: none. Index: delivery_state_idx.
-- Keys that wait for an operator: a dead message blocks them. $1 how many of each destination's
-- dead messages are read. The last column is whether there may be more.
select count(distinct (t.name, d.topic, d.key)) filter (where d.blocks_key),
       coalesce(extract(epoch from clock_timestamp() - min(d.updated_at) filter (where d.blocks_key)), 0)::float8,
       (array_agg(format('%s at %s', d.key, t.name) order by d.seq) filter (where d.blocks_key))[1],
       coalesce(max(d.number) = $1, false)
  from {schema}.destination t
 cross join lateral (
       select f.*, row_number() over () as number
         from (select seq, topic, key, blocks_key, updated_at from {schema}.delivery
                where state = any (array['dead']) and destination = t.name
                order by state, destination, seq limit $1) f) d
