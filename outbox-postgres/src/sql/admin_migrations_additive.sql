-- Caller: schema::history. Locks: none. Index: none, a handful of rows.
select version, success, checksum from {schema}._additive_migrations
