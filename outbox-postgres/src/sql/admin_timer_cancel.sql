-- Caller: TimerAdmin::cancel. Locks: the timer's row. Index: timer_pkey.
select {schema}.cancel_timer_audited($1)
