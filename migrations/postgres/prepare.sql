-- Runs before each migration, in its transaction. It creates the schema and its history table, locks
-- out other migrations, and checks that no untrusted role owns anything in the schema.
--
-- It locks the history table, because that needs a privilege. Any role could hold an advisory lock.
--
-- The owner of the schema, of an object in it or of a trigger's function could run code with the
-- privileges of the migrating role. So that owner must be the migrating role, have at least its
-- privileges, or be named as trusted. A trigger has no owner, and any role with the privilege could
-- have created it, so only the outbox's own are accepted.
--
-- The checks use the schema's oid, because an untrusted owner could rename the schema at any time.
do $$
declare
    schema_oid oid;
    untrusted record;
begin
    if not exists (select from pg_namespace where nspname = {schema_literal}) then
        create schema {schema};
    end if;
    if not exists (select from pg_class c join pg_namespace n on n.oid = c.relnamespace
                    where n.nspname = {schema_literal} and c.relname = '_migrations') then
        create table {schema}._migrations (
            version        bigint      not null constraint _migrations_pkey primary key,
            description    text        not null,
            installed_on   timestamptz not null default now(),
            success        boolean     not null,
            checksum       bytea       not null,
            execution_time bigint      not null
        );
    end if;
    lock table {schema}._migrations in share row exclusive mode;
    select n.oid into schema_oid from pg_namespace n where n.nspname = {schema_literal};
    select pg_describe_object(o.class, o.oid, 0) as what, r.rolname as owner into untrusted
      from pg_namespace n
     cross join lateral (
           select 0 as place, 'pg_namespace'::regclass as class, n.oid, n.nspowner as owner
           union all
           select 1, 'pg_class'::regclass, c.oid, c.relowner from pg_class c where c.relnamespace = n.oid
           union all
           select 2, 'pg_proc'::regclass, p.oid, p.proowner from pg_proc p where p.pronamespace = n.oid
           union all
           select 3, 'pg_operator'::regclass, o.oid, o.oprowner from pg_operator o where o.oprnamespace = n.oid
           union all
           select 4, 'pg_type'::regclass, t.oid, t.typowner from pg_type t where t.typnamespace = n.oid
           union all
           select 5, 'pg_proc'::regclass, p.oid, p.proowner from pg_proc p join pg_trigger t on t.tgfoid = p.oid
             join pg_class c on c.oid = t.tgrelid where c.relnamespace = n.oid) o
      join pg_roles r on r.oid = o.owner
      join pg_roles me on me.rolname = current_user
     where n.oid = schema_oid
       and r.oid <> me.oid and not r.rolsuper and r.rolname <> {trusted}
       and (o.place = 0 or r.rolname <> 'outbox_owner')
       -- Release 3d6b46d gave the message table to this role. It is trusted unless an untrusted login is a member.
       and (o.place = 0 or r.rolname <> 'outbox_maintainer'
            or exists (select from pg_roles m
                        where m.rolcanlogin and not m.rolsuper and m.oid <> me.oid and m.rolname <> {trusted}
                          and pg_has_role(m.oid, r.oid, 'member')))
       -- Schema public belongs to pg_database_owner, which stands for the database's owner. An outbox that is already
       -- there is upgraded, unless that would revoke the use of other functions from PUBLIC.
       and not (r.rolname = 'pg_database_owner'
                and exists (select from pg_database d join pg_roles dba on dba.oid = d.datdba
                             where d.datname = current_database() and (dba.rolsuper or dba.oid = me.oid))
                and exists (select from pg_proc p where p.pronamespace = schema_oid and p.proname = 'lock_outgoing')
                and not exists (select from pg_proc p where p.pronamespace = schema_oid
                                   and has_function_privilege('public', p.oid, 'execute')))
       and (me.rolsuper or not pg_has_role(r.oid, me.oid, 'usage'))
     order by o.place, o.oid
     limit 1;
    if found then
        raise exception using errcode = '42501',
            message = format('%s belongs to %s: what that role has put there would run with the rights of %s',
                             untrusted.what, untrusted.owner, current_user),
            hint = format('migrate as %s; or, if you trust it, say --trust-owner %1$s', untrusted.owner);
    end if;
    select pg_describe_object('pg_trigger'::regclass, t.oid, 0) as what into untrusted
      from pg_trigger t
      join pg_class c on c.oid = t.tgrelid
      join pg_roles me on me.rolname = current_user
     where c.relnamespace = schema_oid and not t.tgisinternal and (me.rolsuper or c.relname = '_migrations')
       and (c.relname, t.tgname) not in (('lease', 'lease_changed'), ('lease', 'lease_goes_on'), ('lease', 'lease_login'),
                                          ('route', 'route_changed'), ('request', 'audit_request'), ('request', 'audit_cancel'),
                                          ('destination', 'audit_destination'), ('keeping', 'audit_retention'),
                                          ('inbox', 'inbox_forgotten'))
       -- Those of `outbox protect`. A WHEN clause could call any function.
       and not (t.tgqual is null and t.tgfoid in (select p.oid from pg_proc p
                                                   where p.pronamespace = schema_oid and p.proname = 'keep_unsent'))
     limit 1;
    if found then
        raise exception using errcode = '42501',
            message = format('%s is none of the outbox''s, and would run with the rights of %s', untrusted.what,
                             current_user),
            hint = 'drop it; make it again afterwards, if it is yours';
    end if;
    if not exists (select from pg_namespace n where n.oid = schema_oid and n.nspname = {schema_literal}) then
        raise exception using errcode = '42501',
            message = format('schema %s was replaced by another one meanwhile', {schema_literal}),
            hint = 'look who may create schemas in this database';
    end if;
    -- An inbox that was installed alone may have functions and a column that the migrations create.
    if not exists (select from {schema}._migrations)
       and obj_description(to_regclass('{schema_in_text}.inbox_process'), 'pg_class') like 'inbox version %'
    then
        drop function if exists {schema}.inbox_failures(), {schema}.prune_inbox(text, interval, integer),
            {schema}.report_consumer(text, timestamptz, bigint, text);
        alter table {schema}.inbox_consumer drop column if exists login;
        comment on table {schema}.inbox_process is null;
    end if;
end
$$;
