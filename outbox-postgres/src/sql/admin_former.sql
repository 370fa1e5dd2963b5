-- Caller: declare, of a new destination; rename. Locks: none. Index: none, a handful of rows.
-- Returns the destination that formerly had this name.
select name from {schema}.destination where $1 = any (former)
