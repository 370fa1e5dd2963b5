-- Caller: doctor. Locks: none. Index: none.
-- Missing roles; functions that run as a role other than the tables' owner, and that owner;
-- functions that PUBLIC may execute; tables whose rows may be hidden; whether the relay's role asks
-- for an error rather than hidden rows, and for custom plans; the owner of the schema.
select array(select r from unnest(array['outbox_writer', 'outbox_relay', 'outbox_operator', 'outbox_reader']) r
              where not exists (select from pg_roles where rolname = r)) as missing,
       array(select p.oid::regprocedure::text from pg_proc p
              where p.pronamespace = n.oid and p.prosecdef and p.proowner <> c.relowner order by p.proname) as taken,
       quote_ident(pg_get_userbyid(c.relowner)) as keeper,
       array(select p.oid::regprocedure::text from pg_proc p
              where p.pronamespace = n.oid and p.prosecdef
                and has_function_privilege('public', p.oid, 'execute') order by p.proname) as open,
       array(select t.oid::regclass::text from pg_class t
              where t.relnamespace = n.oid and t.relrowsecurity order by t.relname) as hiding,
       coalesce((select s.setconfig @> array['row_security=off', 'plan_cache_mode=force_custom_plan']
          from pg_db_role_setting s join pg_roles r on r.oid = s.setrole
         where r.rolname = 'outbox_relay' and s.setdatabase = 0), false) as settings,
       quote_ident(pg_get_userbyid(n.nspowner)) as schema_owner
  from pg_class c join pg_namespace n on n.oid = c.relnamespace
 where c.oid = '{schema_in_text}._migrations'::regclass
