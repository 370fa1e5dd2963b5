-- Caller: every check of the schema, before it is read. Locks: none.
-- Index: pg_depend_reference_index, pg_shdepend_depender_index.
-- If this login is a superuser, returns one object of the schema that a less privileged role owns,
-- and that role. Its views, rules or triggers would run with this login's privileges. A role with
-- TRIGGER can add a trigger to another role's table, so trigger functions count too. So does any
-- trigger that is not the outbox's own (prepare.sql has the same list), which has no owner. Both
-- columns are null if the schema does not exist, because another role could be about to give its
-- own schema that name.
with me as (
     select from pg_roles me where me.rolname in (current_user, session_user) and me.rolsuper limit 1),
     home as (
     select n.oid from pg_namespace n where n.nspname = {schema_literal}),
     -- Materialized, or it would be computed again for each owner.
     thing as materialized (
     select 'pg_namespace'::regclass::oid as class, n.oid from me cross join home n
      union all
     select d.classid, d.objid
       from me cross join home n
       join pg_depend d on d.refclassid = 'pg_namespace'::regclass and d.refobjid = n.oid
      union all
     select 'pg_proc'::regclass::oid, t.tgfoid
       from me cross join home n
       join pg_class c on c.relnamespace = n.oid
       join pg_trigger t on t.tgrelid = c.oid)
select null::text, null::text
  from me where not exists (select from home)
 union all
select pg_describe_object(thing.class, thing.oid, 0), owner.rolname::text
  from thing
  -- "offset 0" forces an index lookup for each object, because the catalogs have poor statistics.
 cross join lateral (
       select o.refobjid from pg_shdepend o
        where o.dbid = (select d.oid from pg_database d where d.datname = current_database())
          and o.classid = thing.class and o.objid = thing.oid and o.deptype = 'o' offset 0) o
  join pg_roles owner on owner.oid = o.refobjid and not owner.rolsuper
   and owner.rolname <> 'outbox_owner'
 union all
select pg_describe_object('pg_trigger'::regclass, t.oid, 0), null
  from me
 cross join home n
  join pg_class c on c.relnamespace = n.oid
  join pg_trigger t on t.tgrelid = c.oid and not t.tgisinternal
 where (c.relname, t.tgname) not in (('lease', 'lease_changed'), ('lease', 'lease_goes_on'), ('lease', 'lease_login'),
                                          ('route', 'route_changed'), ('request', 'audit_request'), ('request', 'audit_cancel'),
                                          ('destination', 'audit_destination'), ('keeping', 'audit_retention'),
                                          ('inbox', 'inbox_forgotten'))
   -- Those of `outbox protect`. A WHEN clause could call any function.
   and not (t.tgqual is null and t.tgfoid in (select p.oid from pg_proc p
                                               where p.pronamespace = n.oid and p.proname = 'keep_unsent'))
 limit 1
