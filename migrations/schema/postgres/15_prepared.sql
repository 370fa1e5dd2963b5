-- Prepared messages (docs/guides/prepared.md).

-- Messages of services whose data is in another database. A message is first prepared here, which
-- does not send it, and is enqueued after the service has committed its own transaction. A relay
-- serves this over HTTP, and asks for the outcome if a service does not report it.
create table {schema}.prepared (
    id            uuid        not null constraint prepared_pkey primary key,
    client        text        collate "C" not null,
    state         text        collate "C" not null default 'prepared'
                  constraint prepared_state check (state in ('prepared', 'committed', 'rolled_back')),
    prepared_at   timestamptz not null default clock_timestamp(),
    decided_at    timestamptz,
    -- The number of checks with the service, the time of the next, and the last response.
    checks        integer     not null default 0,
    next_check    timestamptz not null,
    last_answer   text,
    -- It has stayed undecided for enough checks to alert an operator.
    overdue       boolean     not null default false,
    -- The message, as in the message table.
    topic         text        collate "C" not null,
    key           text        collate "C",
    payload       bytea       not null,
    content_type  text        collate "C",
    headers       jsonb,
    deliver_after timestamptz,
    expires_at    timestamptz
);
create index prepared_undecided on {schema}.prepared (client, next_check) where state = 'prepared';
create index prepared_decided on {schema}.prepared (decided_at) where state <> 'prepared';

-- Once a prepared message is decided, only this digest of its payload and headers is kept.
create function {schema}.prepared_digest(payload bytea, headers jsonb) returns bytea
language sql immutable
set search_path = pg_catalog, pg_temp
as $$
    select sha256(sha256(payload) || convert_to(coalesce(headers::text, ''), 'UTF8'))
$$;

-- Returns `new`, or `full` if the client has reached its limit of undecided messages. If the id
-- exists, returns that message's state if it is the same message, and otherwise `taken`. The count
-- precedes the insert, so concurrent requests can exceed the limit by their number.
create function {schema}.prepare_message(
    client text, undecided_max bigint, check_after interval, id uuid, topic text, key text, payload bytea,
    content_type text, headers jsonb, deliver_after timestamptz, expires_at timestamptz
) returns text
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    -- Now, and not when it is committed: nobody could mend it then.
    problem constant text := {schema}.message_problem(topic, key, payload, content_type, headers, deliver_after,
                                                      expires_at);
    undecided bigint;
begin
    if problem is not null then
        perform {schema}.refuse(problem);
    end if;
    if not exists (select from {schema}.prepared p where p.id = prepare_message.id) then
        select count(*) into undecided
          from (select from {schema}.prepared p
                 where p.client = prepare_message.client and p.state = 'prepared' limit undecided_max) u;
        if undecided >= undecided_max then
            return 'full';
        end if;
        insert into {schema}.prepared
            (id, client, next_check, topic, key, payload, content_type, headers, deliver_after, expires_at)
        values
            (id, client, clock_timestamp() + check_after, topic, key, payload, content_type, headers, deliver_after,
             expires_at)
            on conflict on constraint prepared_pkey do nothing;
        if found then
            return 'new';
        end if;
    end if;
    return (select case when (p.client, p.topic, p.key, p.payload, p.content_type, p.headers, p.deliver_after, p.expires_at)
                             is not distinct from
                             (prepare_message.client, prepare_message.topic, prepare_message.key,
                              case p.state when 'prepared' then prepare_message.payload
                                  else {schema}.prepared_digest(prepare_message.payload, prepare_message.headers) end,
                              prepare_message.content_type,
                              case p.state when 'prepared' then prepare_message.headers end,
                              prepare_message.deliver_after, prepare_message.expires_at)
                        then p.state else 'taken' end
              from {schema}.prepared p where p.id = prepare_message.id);
end
$$;

-- Enqueues a prepared message under its own id, or rolls it back, unless it is already decided.
-- Returns its state, or NULL if the client has no such message.
create function {schema}.decide_prepared(client text, id uuid, verdict text) returns text
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    message record;
begin
    if (verdict in ('committed', 'rolled_back')) is not true then
        perform {schema}.refuse(format('verdict is %L: give committed or rolled_back', verdict));
    end if;
    select * into message from {schema}.prepared p
     where p.id = decide_prepared.id and p.client = decide_prepared.client
       for update;
    if not found or message.state <> 'prepared' then
        return message.state;
    end if;
    if verdict = 'committed' then
        perform {schema}.enqueue_bytes(message.topic, message.payload, message.content_type, message.key,
                                       message.headers, message.deliver_after, message.expires_at, message.id);
    end if;
    update {schema}.prepared p set state = verdict, payload = {schema}.prepared_digest(p.payload, p.headers), headers = null, decided_at = clock_timestamp() where p.id = message.id;
    return verdict;
end
$$;
