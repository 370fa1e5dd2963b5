-- Caller: declare, when a route was closed. Locks: every destination's row. Index: none, a handful
-- of rows.
-- Every session caches all routes, so all of them must reopen.
select {schema}.reload_destination(null)
