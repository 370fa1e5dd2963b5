
-- The privileges of each role on an inbox without an outbox, as in schema/postgres/18_privileges.sql.
-- A role that is missing and cannot be created is left out.
do $$
declare
    name text;
    granted record;
begin
    foreach name in array array['outbox_operator', 'outbox_reader', 'outbox_relay', 'outbox_writer'] loop
        begin
            if to_regrole(name) is null then
                execute format('create role %I nologin', name);
            end if;
        exception when insufficient_privilege or duplicate_object or unique_violation then
            null;
        end;
    end loop;
    for granted in
        select 'outbox_' || r as role, o.privilege, n as object
          from (values
              ('{operator,reader,relay}', 'select on', '{inbox_consumer,inbox_final,inbox_process,inbox_run}'),
              ('{operator,reader,relay}', 'select on', '{inbox,inbox_pruned}'),
              ('{operator,reader,relay}', 'select (id, consumer, message_id, dead_at) on', '{inbox_dead}'),
              ('{operator,reader,relay}',
               'select (consumer, message_id, created_at, attempts, blocked, due_at) on', '{inbox_deferred}'),
              ('{operator,reader,relay}', 'execute on function',
               '{inbox_consumers,inbox_failures,inbox_landmark,inbox_queues}'),
              ('{operator,reader}', 'execute on function', '{inbox_messages}'),
              ('{operator}', 'execute on function',
               '{inbox_discard,inbox_erase_traces,inbox_redrive,inbox_release,inbox_rerun,inbox_retry_now,'
               'inbox_rename,inbox_set_paused}'),
              ('{relay}', 'execute on function', '{inbox_append}'),
              ('{writer}', 'execute on function',
               '{inbox_check,inbox_claim,inbox_claim_recorded,inbox_defer,inbox_draining,inbox_due,'
               'inbox_fetch,inbox_fetch_lanes,inbox_heartbeat,inbox_identify,inbox_peek,inbox_record,'
               'inbox_record_failure,inbox_requeue,inbox_run_heartbeat,inbox_run_report,inbox_start,'
               'inbox_unreadable,inbox_verify,prune_inbox,report_consumer}')
          ) o (roles, privilege, objects), unnest(o.roles::text[]) r, unnest(o.objects::text[]) n
         where to_regrole('outbox_' || r) is not null
    loop
        execute format('grant usage on schema %1$I to %2$I; grant %3$s %1$I.%4$I to %2$I',
                       {schema_literal}, granted.role, granted.privilege, granted.object);
    end loop;
end
$$;
