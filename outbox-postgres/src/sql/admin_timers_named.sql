-- Caller: TimerAdmin::list. Locks: none. Index: timer_pkey, over the range that the prefix gives.
-- $1 limit, $2 prefix, $3 the last name of the previous page.
select name, id, topic, key, fire_at, since, cron, time_zone, problem
  from {schema}.timer where starts_with(name, $2) and name > $3 order by name limit $1
