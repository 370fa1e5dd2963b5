-- Caller: request, of resends. Locks: the destination's row, so that each concurrent request sees
-- the earlier ones.
-- Index: destination_pkey.
-- $1 destination.
select {schema}.reload_destination($1)
