-- Caller: Session::open, first of all. Locks: none. Index: primary keys.
-- control_version is read before the state that it versions, so that a later change is noticed.
-- counted: the seq up to which some destination has counted unrouted messages.
-- The view progress is not used, because it would read the rows of every destination.
select l.owner, l.epoch, l.route_version, d.control_version, d.config, d.paused, d.publisher,
       (select coalesce(max(last), 0) from {schema}.unrouted) as counted,
       (select case when is_called then last_value else 0 end from {schema}.message_seq) as last_seq,
       p.cursor, p.high_water, p.snapshot::text as snapshot, p.gaps::text as gaps,
       p.look::text as look, p.look_through,
       coalesce(greatest(extract(epoch from clock_timestamp() - p.gaps_since), 0), 0)::float8 as gaps_age,
       (select count(*) from {schema}.delivery w where w.destination = d.name
           and w.next_attempt is not null) as waiting,
       exists (select from jsonb_array_elements_text(d.config -> 'patterns') t (pattern)
                where t.pattern not in (select r.pattern from {schema}.route r
                                         where r.destination = d.name and r.to_seq is null)) as lacks_route
  from {schema}.destination d
  left join {schema}.lease l on l.destination = d.name
  left join (select * from (
                 (select * from {schema}.progress_0 a where a.destination = $1 order by a.id desc limit 1)
                 union all
                 (select * from {schema}.progress_1 b where b.destination = $1 order by b.id desc limit 1)
             ) both_tables order by id desc limit 1) p on true
 where d.name = $1
