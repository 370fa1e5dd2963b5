-- Caller: schema::history. Locks: none. Index: none, a handful of rows.
-- The last column: whether the table of additive migrations exists.
select version, success, checksum, to_regclass('{schema_in_text}._additive_migrations') is not null
  from {schema}._migrations
