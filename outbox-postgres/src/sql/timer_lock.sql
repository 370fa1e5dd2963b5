-- Caller: fire_timers. Locks: due timers and their strict keys, without waiting. Index: timer_due.
-- Names travel as the database stores them: one that is not valid UTF-8 must not stall the others.
select convert_to(name, getdatabaseencoding()), id, since, cron, time_zone, clock_timestamp(),
       current_database()::text
  from {schema}.lock_timers()
