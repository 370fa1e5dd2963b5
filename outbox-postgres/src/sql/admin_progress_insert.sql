-- Caller: declare (first row of a new destination), adopt. Locks: none. Index: none.
-- $1 destination, $2 incarnation, $3 cursor. Fails for a destination that has progress.
select {schema}.begin_progress($1, $2, $3)
