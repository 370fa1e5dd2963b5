-- Caller: add_sample. Locks: the sample's row. Index: sample_pkey.
-- $1 time, $2 figures.
select {schema}.add_sample($1, $2)
