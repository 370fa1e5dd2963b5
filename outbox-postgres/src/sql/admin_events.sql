-- Caller: delivery_events. Locks: none. Index: attempt_pkey, sent_late_idx, and the primary keys of
-- progress and its history.
-- $1 seq. Its failed attempts, then when each destination passed it: out of turn if that is among
-- the first 2,000 such settles after its last failure, or else with the cursor.
with m as (
     select created_at from {schema}.message where seq = $1
      union all
     select created_at from {schema}.kept where seq = $1
      limit 1)
select d.name, a.failed_at, a.number, a.error
  from {schema}.destination d
 cross join lateral (select * from {schema}.attempt where destination = d.name and seq = $1
                      order by redelivery desc, number desc limit 200) a
 union all
select d.name, p.at, null, null
  from {schema}.destination d
 cross join m
 cross join lateral (select max(failed_at) as at from {schema}.attempt
                      where destination = d.name and seq = $1) failed
 cross join lateral (
       select coalesce(
              (select max(s.sent_at)
                 from (select sent_at, seqs from {schema}.sent_late
                        where destination = d.name and sent_at >= coalesce(failed.at, m.created_at)
                        order by sent_at limit 2000) s
                where $1 = any (s.seqs)),
              case when failed.at is null then least(
                   (select settled_at from {schema}.progress_history
                     where destination = d.name and cursor >= $1 and not gaps @> $1 order by id limit 1),
                   (select settled_at from {schema}.progress_0
                     where destination = d.name and cursor >= $1 and not gaps @> $1 order by id limit 1),
                   (select settled_at from {schema}.progress_1
                     where destination = d.name and cursor >= $1 and not gaps @> $1 order by id limit 1))
              end) as at
       offset 0) p
 where p.at is not null
