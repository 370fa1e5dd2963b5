
-- Release 3d6b46d had different text for migrations 2 to 5 (see 3d6b46d/). This makes a schema that
-- it created equal to a new one. Only that release created own(), so other schemas are not locked.
do $$
declare
    former name;
begin
    if to_regprocedure('{schema_in_text}.own(text)') is null then
        return;
    end if;
    drop function {schema}.own(text);

    -- Both roles were granted privileges for functions that now belong to the owner of the tables.
    for former in
        select r.rolname from pg_roles r
         where r.rolname in ('outbox_owner', 'outbox_maintainer')
           and not exists (select from pg_proc p where p.proowner = r.oid
                              and p.pronamespace = '{schema_in_text}'::regnamespace)
    loop
        execute format('revoke all on all tables in schema {schema_in_text} from %I', former);
        execute format('revoke all on all functions in schema {schema_in_text} from %I', former);
        execute format('revoke all on schema {schema_in_text} from %I', former);
    end loop;

    -- The old rule evaluated the caller's expressions more than once. Replacing it blocks writers
    -- until the commit, so it comes last.
    create or replace rule enqueue as on insert to {schema}.outgoing do instead
        insert into {schema}.message
            (id, topic, key, payload, content_type, headers, deliver_after, expires_at)
        select m.id, m.topic, m.key, m.payload, nullif(m.content_type, 'application/json'),
               nullif(m.headers, '{}'), m.deliver_after, m.expires_at
          from (select new.id, new.topic, new.key, new.payload, new.content_type, new.headers,
                       new.deliver_after, new.expires_at
                offset 0) m
         where case
                   when octet_length(m.topic) >= 1 and octet_length(m.topic) <= 249
                        and m.topic collate "C" !~ '[^A-Za-z0-9._-]|^[.][.]?$'
                        and (m.key is null or octet_length(m.key) between 1 and 512)
                        and octet_length(m.payload) <= 1048576
                        and (m.content_type is null
                             or octet_length(m.content_type) between 1 and 127)
                        and m.headers is null and m.deliver_after is null
                        and m.expires_at is null
                   then true
                   else {schema}.check_outgoing(m.topic, m.key, m.payload, m.content_type,
                                                m.headers, m.deliver_after, m.expires_at)
               end
           and case
                   when m.key is not null
                        and exists (select from {schema}.topic t
                                     where t.name = m.topic collate "C" and t.strict)
                   then {schema}.lock_outgoing(m.topic, m.key)
                   else true
               end;
end
$$;
