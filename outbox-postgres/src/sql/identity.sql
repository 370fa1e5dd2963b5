-- Caller: Identity::read, for each session, adoption and diagnosis. Locks: none. Index: none, one
-- row.
-- $1 the server's timeline.
select here.*, i.history, i.system, i.database, i.relation, i.timeline, i.started_at, i.places,
       host(inet_server_addr())
  from (select (select system_identifier from pg_control_system()),
               (select oid::int8 from pg_database where datname = current_database()),
               '{schema_in_text}.message'::regclass::oid::int8,
               $1::int4,
               pg_postmaster_start_time()) here
  left join {schema}.identity i on true
