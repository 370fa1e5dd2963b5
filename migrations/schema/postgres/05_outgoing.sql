-- A cheaper enqueue for the library: `insert into outgoing (…) values (…)` as the service's own
-- prepared statement.
--
-- The view outgoing is empty and never read. Its rule redirects an insert to the message table,
-- with the same checks and lock as the enqueue functions. A rule is stored parsed: its names were
-- resolved at its creation, whatever the caller's search_path, and it uses its tables with the
-- privileges of the view's owner. So a writer still has no privilege on a table, and can set
-- neither xid nor seq. The server plans the rule once for each session, as part of the caller's
-- statement. A SECURITY DEFINER function with a pinned search_path repeats that setup at each call,
-- which cost twice as much as the insert.
--
-- The condition is evaluated before the row: a strict key is locked before the seq is taken, and a
-- message that exceeds a limit takes no seq.

-- Validates a message that failed the rule's quick check. Returns true, or raises its error.
create function {schema}.check_outgoing(
    topic text, key text, payload bytea, content_type text, headers jsonb,
    deliver_after timestamptz, expires_at timestamptz
) returns boolean
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    problem text;
begin
    -- The quick check of enqueue_bytes, which also knows a type and a trace.
    if btrim(textsend(topic), 'etaoinsrcpdlmyu_.-bfghjkqvwxz0123456789ETAOINSRCPDLMYUBFGHJKQVWXZ') = ''
       and topic collate "C" > '..'
       and least(key collate "C", content_type, topic) <> ''
       and greatest(octet_length(topic), octet_length(key), octet_length(content_type)) <= 127
       and octet_length(payload) <= 1048576
       and headers <@ jsonb_object('{ce_type,traceparent}', array[
               coalesce(left(headers ->> 'ce_type', 249), ''),
               coalesce(left(headers ->> 'traceparent', 249), '')])
       and deliver_after is null and expires_at is null
    then
        return true;
    end if;
    problem := {schema}.message_problem(topic, key, payload, content_type, headers, deliver_after,
                                        expires_at);
    if problem is not null then
        perform {schema}.refuse(problem);
    end if;
    return true;
end
$$;

-- Takes the lock of a strict key, and returns true.
create function {schema}.lock_outgoing(topic text, key text) returns boolean
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    perform {schema}.lock_hash({schema}.key_lock(topic, key));
    return true;
end
$$;

create view {schema}.outgoing as
    select null::uuid as id, null::text as topic, null::text as key, null::bytea as payload,
           null::text as content_type, null::jsonb as headers,
           null::timestamptz as deliver_after, null::timestamptz as expires_at
     where false;

comment on view {schema}.outgoing is
    'Where the Rust library enqueues. Always empty: a rule writes what is inserted to the log.';

-- A rule substitutes the caller's expression for each mention of a column of NEW. So each is
-- mentioned once, in a subquery that OFFSET 0 keeps from being flattened. The stored value is then
-- the checked one, even if the caller passes a volatile function.
create rule enqueue as on insert to {schema}.outgoing do instead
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
