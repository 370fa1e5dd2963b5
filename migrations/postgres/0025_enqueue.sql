-- Makes an enqueue cheaper. Signatures, errors and privileges stay the same, and no statement here
-- blocks a writer.

-- Returns the first problem with this message, or NULL. The enqueue functions call it for every
-- message that has headers or times, or that fails their own quick check.
create or replace function {schema}.message_problem(
    topic text, key text, payload bytea, content_type text, headers jsonb,
    deliver_after timestamptz, expires_at timestamptz
) returns text
language plpgsql stable parallel safe
set search_path = pg_catalog, pg_temp
as $$
declare
    at int;
begin
    -- One expression accepts most valid messages, at a fraction of the cost of the steps below. The
    -- pattern matches an object of ASCII strings without escapes. 512 bytes of it cannot hold more
    -- than 64 headers.
    if topic collate "C" !~ '[^A-Za-z0-9._-]|^[.]?[.]?$' and octet_length(topic) <= 249
       and (key is null or key collate "C" <> '' and octet_length(key) <= 512)
       and octet_length(payload) <= 1048576
       and (content_type is null
            or content_type collate "C" <> '' and octet_length(content_type) <= 127)
       and (headers is null
            or octet_length(headers::text) <= 512 and headers::text collate "C"
               ~ '^[{](?:"[]!#-[^-~]+": "[] !#-[^-~]*"(?:, )?)*[}]$')
       and (isfinite(least(deliver_after, expires_at))
            and greatest(deliver_after, expires_at) < timestamptz '10000-01-01 00:00+00'
            and expires_at > deliver_after) is not false
    then
        return null;
    end if;
    if topic is null then
        return 'topic is null: give one';
    elsif topic = '' then
        return 'topic is empty: give at least one character, or leave it out';
    elsif octet_length(topic) > 249 then
        return format('topic is %s bytes long, the limit is 249', octet_length(topic));
    elsif topic in ('.', '..') then
        return format('topic %s is the name of a folder to brokers: use another one', to_json(topic));
    elsif topic collate "C" ~ '[^A-Za-z0-9._-]' then
        at := length(substring(topic collate "C" from '^[A-Za-z0-9._-]*'));
        return format('topic %s has %s at byte %s: allowed are A-Z a-z 0-9 . _ -', to_json(topic),
                      quote_literal(substring(topic from at + 1 for 1)), at);
    elsif key = '' then
        return 'key is empty: give at least one character, or leave it out';
    elsif octet_length(key) > 512 then
        return format('key is %s bytes long, the limit is 512', octet_length(key));
    elsif payload is null then
        return 'payload is null: give one (an empty one is allowed)';
    elsif octet_length(payload) > 1048576 then
        return format('payload is %s bytes long, the limit is 1048576', octet_length(payload));
    elsif content_type = '' then
        return 'content_type is empty: give at least one character, or leave it out';
    elsif octet_length(content_type) > 127 then
        return format('content_type is %s bytes long, the limit is 127', octet_length(content_type));
    elsif deliver_after >= timestamptz '10000-01-01 00:00+00' or not isfinite(deliver_after) then
        return format('deliver_after is %s: give a time before the year 10000', deliver_after);
    elsif expires_at >= timestamptz '10000-01-01 00:00+00' or not isfinite(expires_at) then
        return format('expires_at is %s: give a time before the year 10000', expires_at);
    elsif expires_at <= deliver_after then
        return format('expires_at %s is not after deliver_after %s: it could never be delivered',
                      expires_at, deliver_after);
    end if;
    return {schema}.headers_problem(headers);
end
$$;

-- Enqueues one message with a JSON payload.
--
-- PostgreSQL initializes every expression again in each transaction, and checks the privilege for
-- each function and operator in it. That costs more than evaluating them. So the usual message
-- passes few operators, the rest is in branches that it does not enter, and nothing is delegated to
-- enqueue_bytes or uuid_v7.
create or replace function {schema}.enqueue(
    topic text, payload jsonb, key text default null,
    headers jsonb default '{}', deliver_after timestamptz default null,
    expires_at timestamptz default null, id uuid default null
) returns uuid
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    body bytea := convert_to(payload::text, 'UTF8');
    problem text;
begin
    headers := nullif(headers, '{}');
    -- Stricter than the limits: message_problem decides about the rest.
    if (topic collate "C" !~ '[^A-Za-z0-9._-]|^[.]?[.]?$'
        and (key is null or key collate "C" <> '')
        and greatest(octet_length(topic), octet_length(key)) <= 249
        and octet_length(body) <= 1048576
        and headers is null and deliver_after is null and expires_at is null) is not true
    then
        problem := {schema}.message_problem(topic, key, body, null, headers, deliver_after,
                                            expires_at);
        if problem is not null then
            perform {schema}.refuse(problem);
        end if;
    end if;
    id := coalesce(id, encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
        placing substring(int8send((date_part('epoch', clock_timestamp()) * 1000)::bigint) from 3)
        from 1 for 6), 52, 1), 53, 1), 'hex')::uuid);
    if key is null then
        insert into {schema}.message (id, topic, payload, headers, deliver_after, expires_at)
        values (id, topic, body, headers, deliver_after, expires_at);
        return id;
    end if;
    -- The condition is evaluated before the row, so a strict key is locked before the seq is taken.
    insert into {schema}.message (id, topic, key, payload, headers, deliver_after, expires_at)
    select id, topic, key, body, headers, deliver_after, expires_at
     where (select {schema}.lock_outgoing(topic, key) from {schema}.topic t
             where t.name = enqueue.topic and t.strict) is not false;
    return id;
end
$$;

-- Enqueues one message with any payload. It has the same steps as enqueue.
create or replace function {schema}.enqueue_bytes(
    topic text, payload bytea, content_type text, key text default null,
    headers jsonb default '{}', deliver_after timestamptz default null,
    expires_at timestamptz default null, id uuid default null
) returns uuid
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    problem text;
begin
    headers := nullif(headers, '{}');
    if (topic collate "C" !~ '[^A-Za-z0-9._-]|^[.]?[.]?$'
        and (key is null or key collate "C" <> '')
        and (content_type is null or content_type collate "C" <> '')
        and greatest(octet_length(topic), octet_length(key), octet_length(content_type)) <= 127
        and octet_length(payload) <= 1048576
        and headers is null and deliver_after is null and expires_at is null) is not true
    then
        problem := {schema}.message_problem(topic, key, payload, content_type, headers,
                                            deliver_after, expires_at);
        if problem is not null then
            perform {schema}.refuse(problem);
        end if;
    end if;
    id := coalesce(id, encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
        placing substring(int8send((date_part('epoch', clock_timestamp()) * 1000)::bigint) from 3)
        from 1 for 6), 52, 1), 53, 1), 'hex')::uuid);
    if key is null then
        insert into {schema}.message
            (id, topic, payload, content_type, headers, deliver_after, expires_at)
        values
            (id, topic, payload, nullif(content_type, 'application/json'), headers,
             deliver_after, expires_at);
        return id;
    end if;
    insert into {schema}.message
        (id, topic, key, payload, content_type, headers, deliver_after, expires_at)
    select id, topic, key, payload, nullif(content_type, 'application/json'), headers,
           deliver_after, expires_at
     where (select {schema}.lock_outgoing(topic, key) from {schema}.topic t
             where t.name = enqueue_bytes.topic and t.strict) is not false;
    return id;
end
$$;

create or replace function {schema}.schema_version() returns bigint
language sql immutable
set search_path = pg_catalog, pg_temp
as $$
    select 25::bigint
$$;

-- Every enqueue with a key reads this table, which is too small for autovacuum to analyze. Without
-- statistics the planner assumes ten pages, and an index scan costs more to start than reading one.
analyze (skip_locked) {schema}.topic;
