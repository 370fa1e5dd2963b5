-- Caller: census. Locks: none. Index: delivery_state_idx.
-- $1 to $4 the spans, $5 the most rows of each. The columns are those of census::Probe.
-- With a plain comparison of the state, the planner could read the primary key past every record of
-- other states.
select r.rows, r.rows - r.later, r.later, r.first, r.through,
       case when r.rows = $5 then
            (select e.seq from {schema}.delivery e
              where e.state = any (array[s.state]) and e.destination = s.destination and e.seq between s.lo and s.hi
              order by e.state desc, e.destination desc, e.seq desc limit 1) end,
       extract(epoch from now() - r.oldest)::float8
  from unnest($1::text[], $2::text[], $3::int8[], $4::int8[]) with ordinality s (destination, state, lo, hi, n)
 cross join lateral (
       select count(*) as rows, count(*) filter (where e.due > now()) as later, min(e.seq) as first,
              max(e.seq) as through, min(e.due) filter (where e.due <= now()) as oldest
         from (select e.seq, case when e.state = 'scheduled' then e.next_attempt end as due from {schema}.delivery e
                where e.state = any (array[s.state]) and e.destination = s.destination and e.seq between s.lo and s.hi
                order by e.state, e.destination, e.seq limit $5) e) r
 order by s.n
