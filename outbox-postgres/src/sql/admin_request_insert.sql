-- Caller: request. Locks: the destination's row. Index: destination_pkey.
-- $1 destination, $2 action, $3 seqs, at most 1,000, $4 how many of them a second (NULL: all at
-- once).
select {schema}.leave_request($1, $2, $3, $4)
