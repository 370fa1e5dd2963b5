-- Caller: held_timers. Locks: the free strict keys of overdue timers, without waiting.
-- Index: timer_due.
select convert_to(name, getdatabaseencoding()), holder from {schema}.held_timers()
