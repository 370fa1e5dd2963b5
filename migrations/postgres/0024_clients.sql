-- What the consumers in the client packages need besides accept and report_consumer. With these,
-- the role outbox_writer is enough to consume.

-- Stores a record that a consumer could not apply, for `outbox dead letters`. A record that fails
-- again replaces its earlier dead letter. The commit is made durable, as in accept.
create function {schema}.dead_letter(
    consumer text, message_id uuid, topic text, "partition" integer, "offset" bigint, key bytea,
    payload bytea, content_type text, headers jsonb, attempts integer, error text
) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    perform {schema}.check_consumer(consumer);
    if num_nulls(topic, "partition", "offset", attempts, error) > 0 then
        perform {schema}.refuse('topic, partition, offset, attempts and error must not be null');
    end if;
    headers := coalesce(headers, '{}');
    -- Any other shape would make the dead letters of every consumer unreadable.
    if jsonb_typeof(headers) <> 'object'
       or jsonb_path_exists(headers, 'strict $.* ? (@.type() != "string")', silent => true)
    then
        perform {schema}.refuse('headers must be a JSON object whose values are strings');
    end if;
    if current_setting('synchronous_commit') = 'off' then
        perform set_config('synchronous_commit', 'local', true);
    end if;
    insert into {schema}.inbox_dead
        (consumer, message_id, topic, "partition", "offset", key, payload, content_type, headers,
         attempts, error)
    values
        (consumer, message_id, topic, "partition", "offset", key, coalesce(payload, ''),
         content_type, headers, attempts, left(error, 4096))
        on conflict on constraint inbox_dead_record do update
       set id = default, key = excluded.key, payload = excluded.payload,
           content_type = excluded.content_type, headers = excluded.headers,
           attempts = excluded.attempts, error = excluded.error, dead_at = clock_timestamp();
end
$$;

-- Deletes up to max_rows ids that a consumer accepted more than older_than ago, and returns their
-- number. A message whose id was deleted is applied again if it is delivered again.
create function {schema}.prune_inbox(
    consumer text, older_than interval, max_rows integer default 10000
) returns bigint
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    deleted bigint;
begin
    perform {schema}.check_consumer(consumer);
    if (older_than > interval '0' and max_rows > 0) is not true then
        perform {schema}.refuse('older_than and max_rows must be greater than zero');
    end if;
    delete from {schema}.inbox
     where ctid = any (array(
           select i.ctid from {schema}.inbox i
            where i.consumer = prune_inbox.consumer and i.accepted_at < now() - older_than
            limit max_rows
              for update skip locked));
    get diagnostics deleted = row_count;
    return deleted;
end
$$;

create or replace function {schema}.schema_version() returns bigint
language sql immutable
set search_path = pg_catalog, pg_temp
as $$
    select 24::bigint
$$;

do $$
declare
    signature text;
begin
    foreach signature in array array[
        '{schema_in_text}.dead_letter(text, uuid, text, integer, bigint, bytea, bytea, text, '
            'jsonb, integer, text)',
        '{schema_in_text}.prune_inbox(text, interval, integer)']
    loop
        execute 'revoke all on function ' || signature || ' from public';
        perform {schema}.grant_if('outbox_writer', 'execute on function ' || signature);
    end loop;
    perform {schema}.own_all();
end
$$;
