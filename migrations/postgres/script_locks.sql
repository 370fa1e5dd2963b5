-- Takes the table locks that this script needs, before it changes anything.
--
-- Writers queue behind a lock request. So one attempt waits at most 400 ms in total, and at most
-- half of deadlock_timeout. A failed attempt releases its locks and lets writers run for 500 ms.
-- The tables are listed in the order in which a business transaction usually locks them.
do $$
declare
    budget constant interval :=
        least(interval '400 ms', current_setting('deadlock_timeout')::interval / 2);
    last_attempt constant timestamptz := clock_timestamp() + interval '60 s';
    names text[] := '{}';
    -- Tables that only get an index, which need not wait for their readers.
    indexed text[] := '{}';
    deadline timestamptz;
    target regclass;
    lock_mode text;
begin
    if {from} < 21 then
        names := array['destination', 'route', 'relay', 'lease', 'session', 'progress_0',
            'progress_1', 'progress', 'rotation', 'gap', 'delivery', 'parked_key', 'request',
            'sent_late', 'unrouted', 'import', 'kept', 'inbox', 'inbox_dead', 'inbox_consumer',
            'inbox_pruned', 'outgoing', 'topic', 'message'];
    elsif to_regprocedure('{schema_in_text}.own(text)') is not null then
        names := array['sent_late', 'outgoing'];
    elsif {from} < 23 then
        names := array['sent_late'];
    end if;
    if {from} < 29 then
        indexed := case when {from} < 21 then array['progress_history']
                        when {from} < 28 then array['progress_history', 'delivery']
                        else array['progress_history', 'delivery', 'audit'] end;
        names := array['request', 'keeping', 'delivery', 'progress_history', 'audit'] || names;
    end if;
    loop
        deadline := clock_timestamp() + budget;
        begin
            for target, lock_mode in
                select c.oid, case when n.name = any (indexed) then 'share' else 'access exclusive' end
                  from pg_class c
                  left join pg_inherits i on i.inhrelid = c.oid
                  left join pg_class parent on parent.oid = i.inhparent
                  join unnest(names) with ordinality n(name, place)
                    on n.name = coalesce(parent.relname, c.relname)
                 where c.relnamespace = '{schema_in_text}'::regnamespace
                 order by n.place, c.relispartition
            loop
                perform set_config('lock_timeout', greatest(1,
                    extract(epoch from deadline - clock_timestamp()) * 1000)::int::text, true);
                execute format('lock table only %s in %s mode', target, lock_mode);
            end loop;
            exit;
        exception when lock_not_available or deadlock_detected then
            if clock_timestamp() > last_attempt then
                raise exception using errcode = '55P03',
                    message = format('could not lock %s within 60 s', target),
                    hint = 'end the transactions that use it, and run this script again';
            end if;
        end;
        perform pg_sleep(0.5);
    end loop;
    -- A new schema has no writers that a long wait could block. It waits for the transaction of any
    -- other database that is creating the roles.
    perform set_config('lock_timeout', case when {from} = 0 then '60s' else '100ms' end, true);
end
$$;
