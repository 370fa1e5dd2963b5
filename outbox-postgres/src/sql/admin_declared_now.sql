-- Caller: declare. Index: the primary key.
-- Locks: the named destinations against removal and renaming.
select {schema}.declared_now($1)
