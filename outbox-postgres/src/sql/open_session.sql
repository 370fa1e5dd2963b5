-- Caller: Session::open. Locks: the session's row. Index: session_pkey.
-- The table is unlogged: a crash or a promotion deletes the row, and the next page notices.
insert into {schema}.session as s (destination, token, epoch) values ($1, $2, $3)
    on conflict (destination) do update
       set token = $2, epoch = $3, started_at = pg_postmaster_start_time()
    returning started_at, pg_current_xact_id()::text::int8
