-- The triggers and functions that write the audit trail (02_audit.sql).

-- Audits requests and their cancellation.
create function {schema}.audit_request() returns trigger
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    if tg_op = 'INSERT' then
        perform {schema}.note_decision(new.action, new.destination, cardinality(new.seqs));
    else
        perform {schema}.note_decision('cancel', old.destination, cardinality(old.seqs));
    end if;
    return null;
end
$$;
create trigger audit_request after insert on {schema}.request
    for each row execute function {schema}.audit_request();
create trigger audit_cancel after delete on {schema}.request
    for each row when (old.applied_at is null) execute function {schema}.audit_request();

-- Audits changes to destinations.
create function {schema}.audit_destination() returns trigger
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    if tg_op = 'DELETE' then
        perform {schema}.note_decision('remove', old.name, 0);
    elsif tg_op = 'INSERT' then
        perform {schema}.note_decision('declare', new.name, 0);
    else
        if new.name <> old.name then
            perform {schema}.note_decision('rename', old.name || ' to ' || new.name, 0);
        elsif new.config <> old.config then
            perform {schema}.note_decision('declare', new.name, 0);
        end if;
        if new.paused <> old.paused then
            perform {schema}.note_decision(case when new.paused then 'pause' else 'resume' end, new.name, 0);
        end if;
    end if;
    return null;
end
$$;
create trigger audit_destination after insert or delete or update of name, config, paused on {schema}.destination
    for each row execute function {schema}.audit_destination();

-- Audits changes to the retention.
create function {schema}.audit_retention() returns trigger
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    perform {schema}.note_decision('retention', new.retention::text, 0);
    return null;
end
$$;
create trigger audit_retention after update on {schema}.keeping
    for each row when (new.retention::text is distinct from old.retention::text)
    execute function {schema}.audit_retention();

-- Audits a repair at a consumer, whose inbox may be in another database.
create function {schema}.audit_letters(action text, consumer text, letters bigint) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    if (action ~ '^(redrive|edit_letters|forget|(retry|discard|pause|resume|rerun|rename)(_consumer)?)$'
        and letters >= 0) is not true
    then
        perform {schema}.refuse('action must be redrive, edit_letters or forget, or another repair at a consumer, '
                                'and letters must not be negative');
    end if;
    perform {schema}.note_decision(action, left(consumer, 256), letters);
end
$$;
