-- Caller: census. Locks: none. Index: delivery_state_idx, message_pkey, kept_pkey, request_pkey.
-- $1 to $4 the spans, $5 the most rows of each. The columns are those of census::Probe.
-- The redelivery number of a resent message is the id of its request.
select r.rows, r.found, 0::int8, 0::int8, 0::int8, 0::int8, extract(epoch from now() - r.oldest)::float8
  from unnest($1::text[], $2::text[], $3::int8[], $4::int8[]) with ordinality s (destination, state, lo, hi, n)
 cross join lateral (
       select count(*) as rows, count(*) filter (where m.is_plain) as found,
              min(least(m.due, e.updated_at)) filter (where isfinite(m.due) is not false) as oldest
         from (select e.seq, e.redelivery, e.updated_at from {schema}.delivery e
                where e.state = any (array[s.state]) and e.destination = s.destination
                order by e.state, e.destination, e.seq limit $5) e
         left join lateral (
              select q.created_at as due, false as is_plain from {schema}.request q
               where e.redelivery > 0 and q.id = e.redelivery
              union all
              select greatest(m.created_at, m.deliver_after), m.deliver_after is null from {schema}.message m
               where e.redelivery = 0 and m.seq = e.seq
              union all
              select greatest(m.created_at, m.deliver_after), m.deliver_after is null from {schema}.kept m
               where e.redelivery = 0 and m.seq = e.seq
               limit 1) m on true) r
 order by s.n
