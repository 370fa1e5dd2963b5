-- Caller: every check of the schema, before it is read. Locks: none. Index: pg_depend_reference_index,
-- pg_shdepend_depender_index.
-- When this login is a superuser: one thing of the schema that belongs to a role with fewer rights, and that role. A
-- view, a rule or a trigger of its making would run with this login's. Whoever was granted TRIGGER can have one on a
-- table of somebody else's, so the functions behind triggers count too, and any trigger that is not the outbox's own
-- (the same list is in prepare.sql), which has no owner.
-- Both are null when there is no such schema: somebody may be about to call his own so.
with me as (
     select from pg_roles me where me.rolname in (current_user, session_user) and me.rolsuper limit 1),
     home as (
     select n.oid from pg_namespace n where n.nspname = {schema_literal}),
     -- By itself, or it is looked for again for each owner.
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
  -- "offset 0": by the index for each thing, for the server knows little of its own catalogues.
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
