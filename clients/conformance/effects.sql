-- The handler of every language's driver calls apply(). The payload says what should happen, so the
-- scenarios need no logic in the drivers.

-- No unique constraint: a message that is applied twice must show as two rows.
create table effect (
    position  bigint generated always as identity,
    id        uuid not null,
    topic     text not null,
    key       bytea,
    payload   bytea,
    n         integer,
    attempt   integer not null,
    tombstone boolean not null,
    header_x  text
);

-- With a row here, every message succeeds.
create table repaired (n integer);

-- Payload fields: `n` is recorded. `gate` names an advisory lock to wait for. `result` is returned
-- by the first `times` attempts, or by all, and `later` by the others. The row is inserted first, so
-- a failure must undo it.
create function apply(
    id uuid, topic text, key bytea, payload bytea, attempt integer, tombstone boolean, header_x text
) returns text
language plpgsql security definer
as $$
declare
    body jsonb := '{}';
begin
    if substring(payload for 1) = '{' then
        body := convert_from(payload, 'UTF8');
    end if;
    if tombstone and key = 'poison' then
        return 'permanent';
    elsif tombstone and key = 'follow-up' then
        body := '{"result": "follow-up"}';
    end if;
    insert into effect (id, topic, key, payload, n, attempt, tombstone, header_x)
    values (id, topic, key, payload, (body ->> 'n')::integer, attempt, tombstone, header_x);
    perform pg_advisory_xact_lock_shared((body ->> 'gate')::bigint);
    if exists (select from repaired) then
        return 'ok';
    elsif attempt <= coalesce((body ->> 'times')::integer, attempt) then
        return coalesce(body ->> 'result', 'ok');
    end if;
    return coalesce(body ->> 'later', 'ok');
end
$$;

-- For statements that a scenario has the handler run.
grant insert on effect to public;
