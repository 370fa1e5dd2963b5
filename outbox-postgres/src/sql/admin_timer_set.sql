-- Caller: TimerAdmin::set. Locks: the timer's row. Index: timer_pkey.
select {schema}.set_timer_audited($1, $2, $3, $4, $5, make_interval(secs => $6), $7, $8,
                                  make_interval(secs => $9), $10, $11, $12)
