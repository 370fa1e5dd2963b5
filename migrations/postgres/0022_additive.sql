-- Additive migrations are recorded here. A binary rejects a schema whose `_migrations` has a
-- version that it does not know, and keeps working when this table has one (migrations/README.md).
create table {schema}._additive_migrations (
    version        bigint      not null constraint _additive_migrations_pkey primary key,
    description    text        not null,
    installed_on   timestamptz not null default now(),
    success        boolean     not null,
    checksum       bytea       not null,
    execution_time bigint      not null
);

do $$
declare
    reader text;
begin
    -- Every binary reads both tables, also under a login whose privileges were granted by hand.
    for reader in
        select case a.grantee when 0 then 'public' else a.grantee::regrole::text end
          from pg_class c, aclexplode(c.relacl) a
         where c.oid = '{schema_in_text}._migrations'::regclass
           and a.privilege_type = 'SELECT' and a.grantee <> c.relowner
    loop
        execute 'grant select on {schema_in_text}._additive_migrations to ' || reader;
    end loop;
    perform {schema}.grant_if(r, 'select on {schema_in_text}._additive_migrations')
       from unnest(array['outbox_relay', 'outbox_operator', 'outbox_reader']) r;
    perform {schema}.own_all();
end
$$;
