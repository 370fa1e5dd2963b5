-- Caller: fire_timers, after timer_lock. Locks: those that it already holds. Index: timer_pkey.
-- The arrays are the arguments of fire_timer. Returns the number of messages that were enqueued.
select count(*) filter (where {schema}.fire_timer(convert_from(name, getdatabaseencoding()), id, occurrence,
                                                  since, fire_at, problem))
  from unnest($1::bytea[], $2::uuid[], $3::text[], $4::timestamptz[], $5::timestamptz[], $6::text[])
       t(name, id, occurrence, since, fire_at, problem)
