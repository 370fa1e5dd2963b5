-- Caller: migrate, when the migration history is empty. Locks: none. Index: none, catalogs.
select to_regclass('{schema_in_text}.inbox') is not null
