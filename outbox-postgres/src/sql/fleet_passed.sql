-- Caller: Fleet::passed. Locks: none. Index: progress_0_pkey and progress_1_pkey. $1 destination.
select coalesce((select least(cursor, lower(gaps) - 1) from {schema}.progress where destination = $1), 0)
