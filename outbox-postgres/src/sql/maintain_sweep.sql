-- Caller: maintain. Locks: rows that are no longer needed. Index: one for each table with history.
-- $1 retention in seconds.
with expired as (
    delete from {schema}.visitor
     where date_part('epoch', visited_at) + valid_seconds < date_part('epoch', now()))
select {schema}.maintain_sweep(make_interval(secs => $1))
