-- How roles are created, privileges are granted, and objects get their owner.

-- Every privilege of every role. Each run of `outbox migrate` grants them again.
--
-- During a migration, a role may be missing or the login may not be allowed to act for it, because
-- a managed server has no superuser. So each privilege is stored as its GRANT statement, which runs
-- when it can. grant_if() also stores those of later migrations.
create table {schema}.rights (
    id        integer not null generated always as identity constraint rights_pkey primary key,
    role      text    collate "C" not null,
    statement text    collate "C" not null constraint rights_statement unique
);

-- Roles belong to the cluster. `outbox migrate` and `outbox doctor` report those that could not be
-- created.
create function {schema}.ensure_role(name text) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
    if not exists (select from pg_roles where rolname = name) then
        execute format('create role %I nologin', name);
    end if;
exception
    when insufficient_privilege then
        null;
    when duplicate_object or unique_violation then
        null; -- Another database of the cluster was faster.
end
$$;

-- A message that row security hides would be lost, so the relay's queries must fail instead. A
-- login role does not inherit these settings, so each session sets them again.
create function {schema}.set_up_relay() returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
    if exists (select from pg_roles r where r.rolname = 'outbox_relay')
       and not exists (select from pg_db_role_setting s join pg_roles r on r.oid = s.setrole
                        where r.rolname = 'outbox_relay' and s.setdatabase = 0
                          and s.setconfig @> array['row_security=off', 'plan_cache_mode=force_custom_plan'])
    then
        alter role outbox_relay set row_security = off;
        alter role outbox_relay set plan_cache_mode = force_custom_plan;
        alter role outbox_relay set default_transaction_isolation = 'read committed';
    end if;
exception
    when insufficient_privilege then
        null;
    when unique_violation or internal_error then
        null; -- Another database of the cluster was faster: "tuple concurrently updated".
end
$$;

-- Runs one statement of the table rights, if its role exists. `outbox migrate` calls this with its
-- own privileges, so only a grant on an object of this schema to an outbox role is allowed.
create function {schema}.give(role text, statement text) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
    plain constant text := replace(statement, '{schema_in_text}', '@');
begin
    if (role ~ '^outbox_[a-z]+$'
        and plain ~ ('^grant [a-z_, ()]+ on (schema @|@[.][a-z0-9_]+(, @[.][a-z0-9_]+)*'
                     '|function @[.][a-z0-9_]+[(][][a-z0-9_, ]*[)]) to ' || role || '$')) is not true
    then
        raise exception using errcode = '22023',
            message = format('table {schema_in_text}.rights has %L for role %s, which is no right on this outbox',
                             statement, role),
            hint = 'look who may write into this table, and delete the row';
    end if;
    if not exists (select from pg_roles where rolname = role) then
        -- An older snapshot misses a role that another database's migration has created since.
        if current_setting('transaction_isolation') = 'read committed' then
            return;
        elsif to_regrole(role) is null then
            return;
        end if;
    end if;
    begin
        execute statement;
    exception
        when insufficient_privilege then
            null; -- `outbox migrate` and `outbox doctor` look at what is there, and say what to do about it.
        when undefined_table or undefined_function or undefined_column or undefined_object then
            delete from {schema}.rights r where r.statement = give.statement;
    end;
end
$$;

-- Records a grant in the table rights and runs it.
create function {schema}.write_down(role text, statement text) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
    insert into {schema}.rights as r (role, statement) values (write_down.role, write_down.statement)
        on conflict on constraint rights_statement do nothing;
    perform {schema}.give(role, statement);
end
$$;

-- Grants a privilege now, or in a later `outbox migrate` if the role does not exist yet.
create function {schema}.grant_if(role text, what text) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
    perform {schema}.write_down(role, format('grant %s to %I', what, role));
end
$$;

-- Gives all objects of the schema one owner: the role that created the schema or, if that was a
-- superuser, outbox_owner, which cannot log in. No function then has more privileges than the
-- tables' owner, whose triggers would run with them. With one role for all outboxes of a cluster,
-- such a trigger could reach every outbox.
--
-- Only objects with another owner are altered, because that takes a lock that conflicts with every
-- writer. A column's sequence follows its table.
create function {schema}.own_all() returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
    keeper name;
    alteration text;
begin
    select r.rolname into keeper
      from pg_class c
      join pg_namespace n on n.oid = c.relnamespace
     cross join lateral (values (1, n.nspowner), (2, c.relowner)) o(place, oid)
      join pg_roles r on r.oid = o.oid and not r.rolsuper
     where c.oid = '{schema_in_text}._migrations'::regclass
     order by o.place limit 1;
    if keeper is null then
        keeper := 'outbox_owner';
        perform {schema}.ensure_role(keeper);
        perform {schema}.grant_if(keeper, 'usage, create on schema {schema_in_text}');
    end if;
    for alteration in
        select format('alter %s %s owner to %I',
                      case c.relkind when 'v' then 'view' when 'S' then 'sequence' else 'table' end,
                      c.oid::regclass, keeper)
          from pg_class c
         where c.relnamespace = '{schema_in_text}'::regnamespace and c.relkind in ('r', 'p', 'v', 'S')
           and pg_get_userbyid(c.relowner) <> keeper
           and not exists (select from pg_depend d where d.classid = 'pg_class'::regclass and d.objid = c.oid
                              and d.refclassid = 'pg_class'::regclass and d.deptype in ('a', 'i') and d.refobjsubid > 0)
        union all
        select format('alter function %s owner to %I', p.oid::regprocedure, keeper)
          from pg_proc p
         where p.pronamespace = '{schema_in_text}'::regnamespace and pg_get_userbyid(p.proowner) <> keeper
    loop
        execute alteration;
    end loop;
exception
    when insufficient_privilege then
        null; -- `outbox doctor` says which functions belong to another role than the tables.
end
$$;

-- Grants every stored privilege. Each `outbox migrate` calls it, so a role that was missing gets
-- its privileges once it exists.
create function {schema}.give_rights() returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
    -- A dump without privileges leaves every function open to PUBLIC. They are closed before any
    -- role can use the schema, so no client loses a privilege that it relies on.
    if exists (select from pg_proc p join pg_namespace n on n.oid = p.pronamespace
                where p.oid = '{schema_in_text}.give_rights()'::regprocedure and p.proacl is null
                  and not exists (select from aclexplode(n.nspacl) a
                                   where a.grantee not in (n.nspowner, p.proowner)))
    then
        revoke all on all functions in schema {schema} from public;
    end if;
    perform {schema}.ensure_role(r.role) from (select distinct role from {schema}.rights order by 1) r;
    perform {schema}.set_up_relay();
    perform {schema}.give(r.role, r.statement)
       from (select * from {schema}.rights order by id) r;
    perform {schema}.own_all();
end
$$;
