-- Caller: Session::poll, up to a thousand times a second. Locks: none. Index: none; one page of one
-- relation without planning, whatever the number of partitions.
-- one_trip appends a WHERE clause.
-- A sequence that was restarted or altered gets a new file, and a replaced message table a new OID.
-- The second column combines the two, as in recover.sql.
select case when is_called then last_value else 0 end,
       pg_relation_filenode(tableoid)::int8 | ('{schema_in_text}.message'::regclass::oid::int8 << 32)
  from {schema}.message_seq
