-- Caller: Fleet::amend. Locks: every destination and lease. Index: message_pkey over the range.
-- $1 destination, $2 pattern, $3 the first seq.
select {schema}.catch_up($1, $2, $3)
