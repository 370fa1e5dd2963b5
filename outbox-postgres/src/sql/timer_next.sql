-- Caller: fire_timers, visit. Locks: none. Index: timer_due, its first entry.
-- Seconds until the earliest timer is due. No row without timers.
select date_part('epoch', fire_at) - date_part('epoch', clock_timestamp())
  from {schema}.timer order by fire_at limit 1
