-- Caller: retry, edit. Locks: the destination's row. Index: destination_pkey.
-- $1 destination, $2 seqs, at most 1,000, $3 how many of them a second (NULL: all at once).
select {schema}.leave_retry($1, $2, $3)
