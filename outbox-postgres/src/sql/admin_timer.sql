-- Caller: TimerAdmin::get. Locks: none. Index: timer_pkey.
select name, id, topic, key, fire_at, since, cron, time_zone, problem,
       payload, coalesce(content_type, 'application/json'), coalesce(headers, '{}')
  from {schema}.timer where name = $1
