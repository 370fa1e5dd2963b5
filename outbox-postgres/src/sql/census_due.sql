-- Caller: census. Locks: none. Index: delivery_due_idx.
-- $1 to $4 the spans, $5 the most rows of each. The columns are those of census::Probe.
select r.rows, r.found, 0::int8, 0::int8, 0::int8, 0::int8, extract(epoch from now() - r.oldest)::float8
  from unnest($1::text[], $2::text[], $3::int8[], $4::int8[]) with ordinality s (destination, state, lo, hi, n)
 cross join lateral (
       select count(*) as rows, count(*) filter (where e.state = 'scheduled') as found,
              min(e.next_attempt) filter (where e.state = 'scheduled') as oldest
         from (select e.state, e.next_attempt from {schema}.delivery e
                where e.destination = s.destination and e.next_attempt <= now()
                order by e.next_attempt limit $5) e) r
 order by s.n
