-- Caller: rename. Locks: its lease and its rows. Index: primary keys. Returns the relay that still
-- leads it.
select {schema}.rename_destination($1, $2)
