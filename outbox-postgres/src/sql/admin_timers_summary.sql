-- Caller: TimerAdmin::summary, doctor. Locks: none. Index: timer_due and timer_failing.
-- Counts up to 10,001 timers and 10,000 problems.
select (select count(*) from (select from {schema}.timer order by fire_at limit 10001) w),
       (select date_part('epoch', fire_at) - date_part('epoch', clock_timestamp())
          from {schema}.timer order by fire_at limit 1),
       count(*), min(f.problem)
  from (select problem from {schema}.timer where problem is not null order by name limit 10000) f
