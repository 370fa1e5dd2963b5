-- Caller: PostgresSession::verify, on a new connection and in each call behind a pooler; one_trip.
-- Locks: none. Index: session_pkey. $1 destination, $2 token.
-- CREATE DATABASE … TEMPLATE copies the session's row, and the copy can be given the original's
-- name.
select exists (select from {schema}.session
                where destination = $1 and token = $2 and started_at = pg_postmaster_start_time())
       and not exists (select from {schema}.identity i, pg_database d
                        where d.datname = current_database() and d.oid::int8 <> i.database)
