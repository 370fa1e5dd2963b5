-- Caller: doctor. Locks: none. Index: none.
-- synchronous_commit is the value of other sessions: this connection may have set its own.
-- Neon and Aurora make commits durable in their storage service, whatever fsync and
-- full_page_writes say.
select current_setting('server_version_num')::int, current_setting('server_version'),
       pg_is_in_recovery(), current_setting('fsync') = 'on' or own_storage,
       current_setting('full_page_writes') = 'on' or own_storage,
       (select reset_val <> 'off' from pg_settings where name = 'synchronous_commit'),
       current_setting('autovacuum') = 'on',
       current_setting('track_counts') = 'on', clock_timestamp()
  from (select concat(current_setting('neon.timeline_id', true), current_setting('neon.tenant_id', true)) <> ''
               or exists (select from pg_proc where proname = 'aurora_version')) service (own_storage)
