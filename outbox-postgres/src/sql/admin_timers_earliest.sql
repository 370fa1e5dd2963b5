-- Caller: TimerAdmin::list. Locks: none. Index: timer_due.
select name, id, topic, key, fire_at, since, cron, time_zone, problem
  from {schema}.timer order by fire_at limit $1
