-- Caller: a visit, Admin::visitors. Locks: none. Index: none, a handful of rows.
-- The caller compares and sorts, because each operator costs a new backend several catalog lookups.
select instance, date_part('epoch', clock_timestamp()), date_part('epoch', visited_at), valid_seconds,
       config
  from {schema}.visitor
