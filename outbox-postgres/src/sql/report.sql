-- Caller: PostgresStore::report, with a heartbeat when something changed. Locks: the relay's own
-- row.
-- Index: relay_pkey. $1 instance, $2 its status report.
update {schema}.relay set report = $2 where instance = $1
