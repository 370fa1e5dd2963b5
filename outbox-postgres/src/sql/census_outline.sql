-- Caller: census. Locks: none. Index: primary keys, request_open_idx.
-- The setting is for the probes that follow. The planner cannot see how wide their ranges are: it
-- would sort a whole range to find its first rows.
select d.name, l.owner, p.cursor, case when s.is_called then s.last_value else s.last_value - 1 end,
       lower(p.gaps), upper(p.gaps) - 1, k.first, k.markers,
       (select true from {schema}.delivery e where e.destination = d.name order by e.seq limit 1) is true,
       (select coalesce(sum(cardinality(r.seqs)), 0)::int8 from {schema}.request r
         where r.destination = d.name and r.action = 'resend' and r.applied_at is null),
       set_config('enable_sort', 'off', true)
  from {schema}.destination d
 cross join {schema}.message_seq s
  left join {schema}.lease l on l.destination = d.name
  left join {schema}.progress p on p.destination = d.name
 cross join lateral (select min(from_seq) as first, count(*) as markers
                       from {schema}.parked_key where destination = d.name) k
 order by d.name
