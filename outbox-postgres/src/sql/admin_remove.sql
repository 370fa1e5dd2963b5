-- Caller: remove. Locks: its lease and its rows, and every lease once these are gone.
-- Index: primary keys.
-- Returns the relay that still leads it.
select {schema}.remove_destination($1)
