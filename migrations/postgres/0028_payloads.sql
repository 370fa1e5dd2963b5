
-- The store's payload limit (docs/guides/large-payloads.md). Without a row it is 1 MiB.
create table {schema}.payload_limit (
    one   boolean not null default true constraint payload_limit_pkey primary key
          constraint payload_limit_one check (one),
    bytes integer not null
          constraint payload_limit_in_range check (bytes >= 1048576 and bytes <= 16777216)
);

-- Returns the size of the largest payload that the store accepts, in bytes.
create function {schema}.payload_limit() returns integer
language sql stable parallel safe security definer
set search_path = pg_catalog, pg_temp
as $$
    select coalesce((select l.bytes from {schema}.payload_limit l), 1048576)
$$;

-- Sets that size. Relays before 1.0 size their pages for 1 MiB a message. So a higher limit is
-- rejected while one runs, and records migration 28 as breaking, which keeps them from starting.
-- That record stays when the limit is lowered, because large messages may still be stored.
create function {schema}.set_payload_limit(bytes integer) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    older text;
begin
    if (bytes between 1048576 and 16777216) is not true then
        perform {schema}.refuse(format('bytes is %s: give 1048576 (1 MiB) to 16777216 (16 MiB)',
                                       coalesce(bytes::text, 'null')));
    end if;
    if bytes > 1048576 then
        select min(r.instance) into older from {schema}.heartbeats() r
         where r.beat_at > clock_timestamp() - interval '1 minute'
           and not r.report @> '{"large_payloads": true}';
        if older is not null then
            raise exception using errcode = '55000',
                message = format('relay %s is too old for payloads above 1 MiB', to_json(older)),
                hint = 'upgrade it to 1.0 or later. A killed relay counts for one more minute';
        end if;
        insert into {schema}._migrations
        select * from {schema}._additive_migrations m where m.version = 28
            on conflict on constraint _migrations_pkey do nothing;
    end if;
    insert into {schema}.payload_limit (bytes) values (set_payload_limit.bytes)
        on conflict on constraint payload_limit_pkey do update set bytes = excluded.bytes;
    perform {schema}.note_decision('payload_limit', bytes || ' bytes', 0);
end
$$;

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
    elsif octet_length(payload) > 1048576 and octet_length(payload) > {schema}.payload_limit() then
        return format('payload is %s bytes long, the limit is %s', octet_length(payload),
                      {schema}.payload_limit());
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

revoke all on function {schema}.payload_limit(), {schema}.set_payload_limit(integer) from public;

do $$
begin
    perform {schema}.grant_if(r, 'execute on function {schema_in_text}.payload_limit()')
       from unnest(array['outbox_operator', 'outbox_reader', 'outbox_relay', 'outbox_writer']) r;
    perform {schema}.grant_if('outbox_operator',
        'execute on function {schema_in_text}.set_payload_limit(integer)');
end
$$;
