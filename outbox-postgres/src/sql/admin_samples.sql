-- Caller: samples. Locks: none. Index: sample_pkey.
-- $1 since.
select minute, figures from {schema}.sample where minute >= $1 order by minute
