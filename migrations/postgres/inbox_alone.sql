
-- The functions run with the privileges of whoever owns the inbox.
do $$
declare
    keeper constant name := (select pg_get_userbyid(c.relowner) from pg_class c
                              where c.oid = '{schema_in_text}.inbox'::regclass);
    object text;
begin
    for object in
        select p.oid::regprocedure::text from pg_proc p
         where p.pronamespace = '{schema_in_text}'::regnamespace
           and p.proname in ('inbox_authorize', 'inbox_may_read', 'inbox_check', 'inbox_unreadable',
                             'inbox_identify', 'inbox_start', 'inbox_claim_one', 'inbox_claim',
                             'inbox_verify', 'inbox_defer', 'inbox_due', 'inbox_heartbeat')
    loop
        execute format('revoke all on function %s from public', object);
        execute format('alter function %s owner to %I', object, keeper);
    end loop;
    foreach object in array array['inbox_deferred', 'inbox_final', 'inbox_started', 'inbox_process']
    loop
        execute format('alter table %I.%I owner to %I', {schema_literal}, object, keeper);
    end loop;
end
$$;

-- Earlier dead letters are final, too.
insert into {schema}.inbox_final
select d.consumer, d.message_id,
       left(encode(sha256(d.payload || convert_to(
           E'\n' || coalesce(d.headers ->> 'outbox-redelivery', '') || E'\n', 'UTF8')), 'hex'), 32)::uuid
  from {schema}.inbox_dead d where d.message_id is not null
    on conflict do nothing;

-- As in schema/postgres/16_inbox_upgrade.sql.
do $$
begin
    if to_regclass('{schema_in_text}.inbox_accepted_idx') is null
       and pg_relation_size('{schema_in_text}.inbox') <= 8388608
    then
        create index inbox_accepted_idx on {schema}.inbox (consumer, accepted_at);
    end if;
exception when lock_not_available then
    null;
end
$$;
