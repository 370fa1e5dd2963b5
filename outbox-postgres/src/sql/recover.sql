-- Caller: recovery::recover. Locks: none, unless there is something to repair: then every lease,
-- and the message table against writers. Index: message_pkey.
-- $1 depth, $2 same_cluster, $3 messages_max: see migrations/schema/postgres/13_recovery.sql.
select moved, pg_relation_filenode('{schema_in_text}.message_seq')::int8
              | ('{schema_in_text}.message'::regclass::oid::int8 << 32)
  from {schema}.recover_sequence($1, $2, $3) moved
