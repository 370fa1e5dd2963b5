-- Caller: fire_held_timer, before timer_lock. Locks: waits for one timer and its strict key.
-- Index: timer_pkey.
-- The transaction's statement_timeout bounds the wait. The statements that follow get a longer one.
select {schema}.wait_for_timer(convert_from($1, getdatabaseencoding())),
       set_config('statement_timeout', '30s', true)
