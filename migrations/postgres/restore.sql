-- Inserts the initial rows, which a schema-only dump lacks.
insert into {schema}.turn (name) values ('maintenance'), ('declare') on conflict do nothing;
insert into {schema}.rotation default values on conflict do nothing;
insert into {schema}.keeping default values on conflict do nothing;

do $$
begin
    if to_regclass('{schema_in_text}.unread_partition') is not null then
        perform {schema}.note_partitions();
    end if;
end
$$;

-- own_all() records this grant only when it hands the tables to outbox_owner.
do $$
begin
    perform {schema}.grant_if('outbox_owner', 'usage, create on schema {schema_in_text}')
       from pg_class c
      where c.oid = '{schema_in_text}._migrations'::regclass and pg_get_userbyid(c.relowner) = 'outbox_owner';
end
$$;
