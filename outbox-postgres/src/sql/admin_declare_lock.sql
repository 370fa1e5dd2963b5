-- Caller: declare, adopt. Index: none.
-- Locks: one declaration at a time, until its transaction ends; and every lease row against
-- settles, so that no cursor passes the last seq that is read next under the old routes.
select {schema}.declare_begin()
