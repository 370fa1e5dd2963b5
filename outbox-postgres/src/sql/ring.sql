-- Caller: Outbox::ring, PostgresStore::ring. Locks: that of notifying commits, which wait for each
-- other.
-- Index: none. $1 the schema.
select pg_notify('outbox_ring', $1)
