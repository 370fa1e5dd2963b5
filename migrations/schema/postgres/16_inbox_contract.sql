-- The consumer contract's functions (docs/internals/consumers.md). They need only the inbox tables, so
-- they can also be created in a database without an outbox. 16_inbox_lanes.sql explains the planner
-- settings.
--
-- A "reference" names one delivery in 96 hex digits: the message's id, its copy and its lane.

-- Rejects a caller that may not act for the consumer. Returns whether the consumer is registered.
-- Only an outbox has the register.
create or replace function {schema}.inbox_authorize(p_consumer text) returns boolean
language plpgsql volatile
set search_path = pg_catalog, pg_temp
as $$
begin
    if (octet_length(p_consumer) between 1 and 63) is not true then
        raise exception using errcode = '22023', message = 'consumer must be 1 to 63 bytes long';
    end if;
    if to_regclass('{schema_in_text}.consumer') is not null then
        if exists (select from {schema}.consumer c where c.name = p_consumer) then
            perform {schema}.check_consumer(p_consumer);
            return true;
        end if;
    end if;
    return false;
end
$$;

-- Whether this login may read what `p_login` deferred for an unregistered consumer. Writers must
-- not read each other's messages.
create or replace function {schema}.inbox_may_read(p_login text) returns boolean
language sql stable
set search_path = pg_catalog, pg_temp
as $$
    select p_login = session_user
        or not exists (select from pg_roles r
                        where r.rolname = p_login and not pg_has_role(session_user, r.oid, 'member'))
$$;

-- Fails unless the consumer could apply a message now. Returns a warning to log, or null.
create or replace function {schema}.inbox_check(p_consumer text) returns text
language plpgsql volatile
set search_path = pg_catalog, pg_temp
as $$
declare
    denied text;
begin
    select string_agg(p.proname, ', ' order by p.proname) into denied
      from pg_proc p
     where p.pronamespace = '{schema_in_text}'::regnamespace
       and p.proname in ('accept', 'inbox_claim', 'inbox_defer', 'inbox_due', 'inbox_heartbeat',
                         'inbox_identify', 'inbox_start', 'inbox_unreadable', 'inbox_verify')
       and not has_function_privilege(p.oid, 'execute');
    if denied is not null then
        raise exception using errcode = '42501',
            message = format('permission denied for %s', denied),
            hint = format('grant outbox_writer to %I', current_user);
    end if;
    if current_setting('transaction_read_only') = 'on' then
        raise exception using errcode = '25006', message = 'the database is read-only',
            hint = 'connect to the primary';
    end if;
    return {schema}.inbox_unreadable(p_consumer);
end
$$;

-- Describes the deferred messages that this login cannot read, if there are any.
create or replace function {schema}.inbox_unreadable(p_consumer text) returns text
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    if {schema}.inbox_authorize(p_consumer) then
        return null;
    end if;
    return (select format('messages that the login %s deferred cannot be read by %s. Hint: as the '
                          'owner, run: update %I.inbox_deferred set login = %L where consumer = %L',
                          d.login, session_user, {schema_literal}, session_user, p_consumer)
              from (select d.login from {schema}.inbox_deferred d
                     where d.consumer = p_consumer limit 1000) d
             where not {schema}.inbox_may_read(d.login) limit 1);
end
$$;

-- Returns the id of a record that has none of its own. It is p_id, which comes from the record's
-- position, unless an older record had that position. A record from the future never gets p_id,
-- because it would later look newer than its own inbox row.
create or replace function {schema}.inbox_identify(p_consumer text, p_id uuid, p_created_ms bigint)
returns uuid
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
    created constant timestamptz := to_timestamp(least(p_created_ms, 2e14) / 1000.0);
    other constant uuid := left(encode(sha256(convert_to(
        replace(p_id::text, '-', '') || p_created_ms, 'UTF8')), 'hex'), 32);
    known timestamptz;
begin
    perform {schema}.inbox_authorize(p_consumer);
    if exists (select from {schema}.inbox_applied(p_consumer, other))
       or exists (select from {schema}.inbox_queued(p_consumer, other))
       or exists (select from {schema}.inbox_final f
                   where f.consumer = p_consumer and f.message_id = other)
    then
        return other;
    end if;
    known := coalesce(
        (select i.accepted_at from {schema}.inbox_applied(p_consumer, p_id) i),
        (select d.created_at from {schema}.inbox_queued(p_consumer, p_id) d),
        clock_timestamp());
    return case when created > known then other else p_id end;
end
$$;

-- Records that attempts begin. Commit it before they do. A crash of the database may lose it.
create or replace function {schema}.inbox_start(
    p_consumer text, p_references text, p_run uuid, p_alone boolean
) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    packed constant bytea := decode(p_references, 'hex');
begin
    perform {schema}.inbox_authorize(p_consumer);
    perform set_config('synchronous_commit', 'off', true);
    insert into {schema}.inbox_started as s (consumer, message_id, run, alone)
    select distinct p_consumer, encode(substr(packed, place, 16), 'hex')::uuid, p_run, p_alone
      from generate_series(1, length(packed), 48) place order by 2
        on conflict on constraint inbox_started_pkey do update
       set interrupted = greatest(s.interrupted,
               case when s.run = excluded.run then 0 when s.alone then 2 else 1 end),
           run = excluded.run, alone = excluded.alone, started_at = clock_timestamp();
end
$$;

-- The verdict of inbox_claim for one message. It runs with that function's settings.
create or replace function {schema}.inbox_claim_one(
    p_consumer text, p_id uuid, p_copy uuid, p_lane uuid, p_attempts integer, p_started boolean,
    p_follows boolean
) returns text
language plpgsql volatile
as $$
declare
    own record;
    its_lane record;
    is_new boolean;
begin
    if p_attempts is null then
        if exists (select from {schema}.inbox_applied(p_consumer, p_id)) then
            return 'd';
        elsif exists (select from {schema}.inbox_final f
                       where f.consumer = p_consumer and f.message_id = p_id and f.copy = p_copy)
        then
            return 'f';
        end if;
        select d.lane, d.position, d.blocked, d.due_at into own from {schema}.inbox_queued(p_consumer, p_id) d;
        if not own.blocked then
            return 'w';
        end if;
    else
        select d.lane, d.position, d.blocked, d.due_at into own from {schema}.inbox_deferred d
         where d.consumer = p_consumer and d.message_id between p_id and p_id and d.attempts = p_attempts
           and not d.blocked
         order by d.message_id limit 1 for update skip locked;
        if not found then
            return 'w';
        end if;
    end if;
    -- A postponed message keeps its number of attempts, so only the time shows that a job is outdated.
    select l.head is not null and l.ready_at is null as is_parked,
           (select h.position from {schema}.inbox_rows(p_consumer, coalesce(own.lane, p_lane), l.head, 1) h)
               < coalesce(own.position, 9223372036854775807)
           or l.trouble in ('postponed', 'unavailable') and l.ready_at is null
              and own.due_at > clock_timestamp()
           -- A broker's reference names no store. inbox_requeue finds the message's own lane.
           or own.lane is null and exists (select from {schema}.inbox_key_waits(p_consumer, p_id, p_lane))
           as must_wait
      into its_lane
      from (select) one left join {schema}.inbox_lane_of(p_consumer, coalesce(own.lane, p_lane)) l on true;
    if p_follows or its_lane.must_wait then
        if p_attempts is null then
            return 's';
        end if;
        -- It does not run now, so a later crash must not count against it.
        delete from {schema}.inbox_started s where s.consumer = p_consumer and s.message_id = p_id;
        return 'w';
    end if;
    if p_started then
        if exists (select from {schema}.inbox_started s
                    where s.consumer = p_consumer and s.message_id = p_id and s.interrupted > 0)
        then
            return 's';
        end if;
    end if;
    insert into {schema}.inbox (consumer, message_id) values (p_consumer, p_id)
        on conflict on constraint inbox_pkey do nothing;
    is_new := found;
    if own.position is not null then
        if its_lane.is_parked then
            -- No fetch returned this message: it is a broker's copy of a letter that blocks its key.
            update {schema}.inbox_lane l set ready_at = clock_timestamp()
             where l.consumer = p_consumer and l.lane = own.lane;
        end if;
        delete from {schema}.inbox_deferred d
         where (d.consumer, d.message_id, d.lane, d.position) = (p_consumer, p_id, own.lane, own.position);
        delete from {schema}.inbox_dead d
         where d.consumer = p_consumer and d.message_id = p_id and d.headers ? 'outbox-blocks-key';
    end if;
    return case when is_new then 'a' else 'd' end;
end
$$;

-- Decides what happens to each message, in the handler's transaction. Returns one letter for each,
-- a space, and the transaction's ticket.
--
--   a  apply it: it is now in the inbox      d  it is a duplicate
--   s  pass it to inbox_defer                f  this copy was dead-lettered
--   w  it waits in inbox_deferred
--
-- p_attempts is null for messages from the broker. For those from the queue, it is the number that
-- came with them. p_started says that inbox_start was called. Unless the session has a timeout, the
-- server cancels a statement a second after p_timeout_ms, when the runtime's own has fired. It also
-- ends the transaction of a frozen process. A message that another transaction holds fails the call
-- after 2 s, so that it keeps no worker waiting.
create or replace function {schema}.inbox_claim(
    p_consumer text, p_references text, p_attempts integer, p_started boolean, p_timeout_ms bigint
) returns text
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
set lock_timeout = '2s'
as $$
declare
    -- As bytes, because substr reads a text from its start.
    packed constant bytea := decode(p_references, 'hex');
    messages constant integer := length(packed) / 48;
    ids uuid[];
    lanes uuid[];
    -- Nothing stands in the way of any of the messages.
    is_plain boolean := false;
    queued tid[];
    stored uuid[] := '{}';
    verdicts text := '';
    ignored text;
begin
    ignored := {schema}.inbox_authorize(p_consumer);
    if (messages > 0 and length(packed) % 48 = 0) is not true then
        raise exception using errcode = '22023', message = 'a reference has 96 hex digits';
    end if;
    if current_setting('synchronous_commit') = 'off' then
        ignored := set_config('synchronous_commit', 'local', true);
    end if;
    if p_timeout_ms > 0 and current_setting('statement_timeout') = '0' then
        ignored := set_config('statement_timeout', (least(p_timeout_ms, 2e9) + 1000)::text, true);
    end if;
    if p_timeout_ms > 0 and current_setting('idle_in_transaction_session_timeout') = '0' then
        ignored := set_config('idle_in_transaction_session_timeout',
                              (least(p_timeout_ms, 2e9) + 30000)::text, true);
    end if;
    for n in 1..messages loop
        ids[n] := encode(substr(packed, n * 48 - 47, 16), 'hex');
        lanes[n] := encode(substr(packed, n * 48 - 15, 16), 'hex');
    end loop;
    if p_attempts is null and not p_started then
        is_plain := not exists (
            select from generate_series(1, messages) n
             where (select k.waits from {schema}.inbox_key_waits(p_consumer, ids[n], lanes[n]) k)
                or (select true from {schema}.inbox_final f
                     where f.consumer = p_consumer and f.message_id = ids[n] limit 1));
    elsif messages = 1 and not p_started then
        -- A row without an error has never failed, so no dead letter or lane needs attention.
        delete from {schema}.inbox_deferred where ctid = (
            select d.ctid from {schema}.inbox_deferred d
             where d.consumer = p_consumer and d.message_id between ids[1] and ids[1]
               and d.attempts = p_attempts and d.error is null and d.due_at is null and not d.blocked
               and d.position = (
                   select h.position from {schema}.inbox_deferred h
                    where h.consumer = p_consumer and h.lane = d.lane and h.position >= (
                          select l.head from {schema}.inbox_lane l where l.consumer = p_consumer and l.lane = d.lane)
                    order by h.position limit 1)
             order by d.message_id limit 1 for update skip locked);
        is_plain := found;
    elsif not p_started then
        -- The batch must have the first messages of each of its lanes, in their order.
        queued := array(
            select d.tid
              from (select m.lane, array_agg(m.id order by m.n)
                      from unnest(lanes, ids) with ordinality m (lane, id, n) group by m.lane) b (lane, ids),
                   lateral {schema}.inbox_lane_of(p_consumer, b.lane) l,
                   lateral (select h.tid, h.message_id, row_number() over ()
                              from {schema}.inbox_rows(p_consumer, b.lane, l.head, cardinality(b.ids)) h
                           ) d (tid, id, nth)
             where d.id = b.ids[d.nth]);
        is_plain := cardinality(queued) = messages and messages = (
            select count(*) from (
                select from {schema}.inbox_deferred d
                 where d.ctid = any (queued) and d.attempts = p_attempts and d.error is null
                   and d.due_at is null and not d.blocked for update skip locked) locked);
        if is_plain then
            delete from {schema}.inbox_deferred d where d.ctid = any (queued);
        end if;
    end if;
    if is_plain then
        if messages = 1 then
            insert into {schema}.inbox (consumer, message_id) values (p_consumer, ids[1])
                on conflict on constraint inbox_pkey do nothing;
            verdicts := case when found then 'a' else 'd' end;
        else
            -- In a fixed order, transactions with the same ids wait for each other without a deadlock.
            with accepted as (
                insert into {schema}.inbox (consumer, message_id)
                select p_consumer, id from unnest(ids) id order by id
                    on conflict on constraint inbox_pkey do nothing
                returning message_id)
            select array(select message_id from accepted) into stored;
            if cardinality(stored) = messages then
                verdicts := repeat('a', messages);
            else
                for n in 1..messages loop
                    verdicts := verdicts || case
                        when ids[n] = any (stored) and array_position(ids, ids[n]) = n then 'a'
                        else 'd' end;
                end loop;
            end if;
        end if;
    else
        for n in 1..messages loop
            verdicts := verdicts || {schema}.inbox_claim_one(
                p_consumer, ids[n], encode(substr(packed, n * 48 - 31, 16), 'hex')::uuid, lanes[n],
                p_attempts, p_started, lanes[n] = any (stored));
            if right(verdicts, 1) = 's' then
                stored := stored || lanes[n];
            elsif p_started and (p_attempts is null or right(verdicts, 1) <> 'w') then
                delete from {schema}.inbox_started s
                 where s.consumer = p_consumer and s.message_id = ids[n]
                   and (s.interrupted = 0 or right(verdicts, 1) <> 'w');
            end if;
        end loop;
    end if;
    return verdicts || ' ' || coalesce(pg_current_xact_id_if_assigned()::text, '0');
end
$$;

-- Fails with 2D000 unless this is still the transaction that inbox_claim gave the ticket.
create or replace function {schema}.inbox_verify(p_ticket text) returns void
language plpgsql volatile
as $$
begin
    if (pg_catalog.pg_current_xact_id_if_assigned()::text operator(pg_catalog.=) p_ticket) is not true then
        raise exception using errcode = '2D000', message = 'the handler ended its transaction';
    end if;
end
$$;

-- Takes over a message that was not applied, so that the caller can acknowledge it. p_error is set
-- after a failed attempt, and p_retry_ms is then null if no other attempt may follow. p_ticket is
-- that attempt's, unless it was the commit that failed. The outcome is one of:
--
--   waiting  it is in inbox_deferred         done  it already had an outcome
--   dead     it is a dead letter
--
-- Without p_uses_attempt, p_error is the reason to wait, and a null p_retry_ms means an outage.
create or replace function {schema}.inbox_requeue(
    p_consumer text, p_reference text, p_topic text, p_partition integer, p_offset bigint,
    p_key bytea, p_payload bytea, p_content_type text, p_headers jsonb, p_envelope bytea,
    p_created_ms bigint, p_attempts integer, p_error text, p_retry_ms bigint, p_ticket text,
    p_max_attempts integer, p_uses_attempt boolean, p_block_key boolean,
    out outcome text, out attempts integer, out error text
)
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
set lock_timeout = '2s'
as $$
declare
    crashes_max constant integer := 3;
    its_id constant uuid := substr(p_reference, 1, 32);
    its_copy constant uuid := substr(p_reference, 33, 32);
    its_lane uuid := substr(p_reference, 65, 32);
    blocks constant boolean := p_block_key and p_key is not null;
    -- The attempt's own inbox row is visible, so its handler has committed.
    committed constant boolean := exists (
        select from {schema}.inbox_applied(p_consumer, its_id) i where i.xid = p_ticket::xid8::xid);
    postponed constant boolean := p_error is not null and p_uses_attempt is false and not committed;
    own record;
    interruption integer;
    crashed integer;
    failures constant integer := coalesce(p_attempts, 0) + (p_error is not null and not postponed)::integer;
    first bigint;
    kind text;
    since timestamptz;
    due timestamptz;
    place bigint;
begin
    perform {schema}.inbox_authorize(p_consumer);
    p_headers := coalesce(p_headers, '{}');
    -- Any other shape would make the dead letters of every consumer unreadable.
    if jsonb_typeof(p_headers) <> 'object'
       or jsonb_path_exists(p_headers, 'strict $.* ? (@.type() != "string")', silent => true)
    then
        raise exception using errcode = '22023',
            message = 'headers must be a JSON object whose values are strings';
    end if;
    if current_setting('synchronous_commit') = 'off' then
        perform set_config('synchronous_commit', 'local', true);
    end if;
    -- After a rebalance, another process may be applying the message. Only an insert waits for it.
    begin
        insert into {schema}.inbox (consumer, message_id) values (p_consumer, its_id)
            on conflict on constraint inbox_pkey do nothing;
        raise sqlstate 'P0002';
    exception when no_data_found then
        null;
    end;
    select d.ctid, d.lane, d.position, d.copy, d.attempts, d.crashes, d.blocked into own
      from {schema}.inbox_deferred d
     where d.consumer = p_consumer and d.message_id between its_id and its_id
     order by d.message_id limit 1 for update;
    if own.lane is null and p_headers ? 'outbox-store' then
        select o.lane into its_lane from {schema}.inbox_open_lane(
            p_consumer, coalesce({schema}.inbox_store_lane(p_key, p_headers), its_lane), p_key) o;
    end if;
    its_lane := coalesce(own.lane, its_lane);
    perform {schema}.inbox_limit_idle();

    outcome := 'done';
    if exists (select from {schema}.inbox_final f
                where f.consumer = p_consumer and f.message_id = its_id and f.copy = its_copy)
    then
        -- A destination may have appended the copy while it was being dead-lettered.
        if own.copy = its_copy and not own.blocked then
            perform {schema}.inbox_remove(p_consumer, own.lane, own.ctid);
        end if;
        return;
    elsif committed then
        -- The inbox's trigger takes every delete for pruning. This time leaves no cutoff.
        update {schema}.inbox i set accepted_at = '-infinity'
         where i.consumer = p_consumer and i.message_id = its_id;
        delete from {schema}.inbox i
         where i.consumer = p_consumer and i.message_id = its_id and i.accepted_at = '-infinity';
        delete from {schema}.inbox_pruned p where p.consumer = p_consumer and p.up_to = '-infinity';
    elsif exists (select from {schema}.inbox_applied(p_consumer, its_id)) then
        perform {schema}.inbox_remove(p_consumer, own.lane, own.ctid);
        return;
    elsif p_attempts is distinct from (case when not own.blocked then own.attempts end) then
        return;
    end if;

    delete from {schema}.inbox_started s where s.consumer = p_consumer and s.message_id = its_id
    returning case when p_error is null then s.interrupted end into interruption;
    interruption := coalesce(interruption, 0);
    crashed := (case when not own.blocked then own.crashes else 0 end) + (interruption = 2)::integer;
    attempts := failures + crashed;
    error := left(case
        when committed then 'the handler ended its transaction with a commit, so part of its '
            'effect may be stored. Hint: leave commit and rollback to the consumer. It reported: '
            || p_error
        when interruption > 0 then 'the process ended while its handler ran'
        else p_error end, 4096);
    outcome := case
        when postponed then 'waiting'
        when committed or p_error is not null and (p_retry_ms is null or failures >= p_max_attempts)
          or interruption = 2 and (crashed >= crashes_max or attempts >= p_max_attempts)
        then 'dead' else 'waiting' end;

    if outcome = 'dead' then
        delete from {schema}.inbox_dead d
         where d.consumer = p_consumer and d.message_id = its_id
           and (d.headers ? 'outbox-blocks-key'
                or (d.topic, d."partition", d."offset") = (p_topic, p_partition, p_offset));
        insert into {schema}.inbox_dead
            (consumer, message_id, topic, "partition", "offset", key, payload, content_type, headers,
             attempts, error)
        values
            (p_consumer, its_id, p_topic, p_partition, p_offset, p_key, coalesce(p_payload, ''),
             p_content_type,
             case when blocks then p_headers || '{"outbox-blocks-key": "true"}'
                  else p_headers - 'outbox-blocks-key' end,
             inbox_requeue.attempts, inbox_requeue.error);
        insert into {schema}.inbox_final values (p_consumer, its_id, its_copy);
        if not blocks then
            perform {schema}.inbox_remove(p_consumer, own.lane, own.ctid);
            return;
        end if;
        -- The dead letter has the content.
        p_key := null;
        p_payload := '';
        p_envelope := '';
    end if;

    place := ({schema}.inbox_reserve(p_consumer, array[its_lane], (own.position is null)::integer))[1];
    place := coalesce(own.position, place);
    kind := case
        when outcome = 'dead' or p_error is null and interruption = 0 then null
        when postponed then case when p_retry_ms is null then 'unavailable' else 'postponed' end
        when attempts >= greatest(1, least(p_max_attempts - 1, ceil(p_max_attempts * 0.75))) then 'exhausting'
        else 'retrying' end;
    select h.position, case when l.head = place and (l.trouble = kind or (l.trouble, kind) = ('retrying', 'exhausting'))
                            then l.trouble_since else clock_timestamp() end
      into first, since
      from {schema}.inbox_lane_of(p_consumer, its_lane) l
      left join lateral {schema}.inbox_rows(p_consumer, its_lane, l.head, 1) h on true;
    if committed and own.position is null then
        place := coalesce(first - 1, place);
    end if;
    first := least(first, place);
    -- A postponed message that follows another one waits with it.
    if kind is not null and not (postponed and place > first) then
        due := clock_timestamp() + make_interval(secs => case
            when p_error is null then 1
            when kind = 'unavailable' then least(30, greatest(1, extract(epoch from clock_timestamp() - since) / 2))
            else greatest(0, least(p_retry_ms, 1e12)) / 1000.0 end);
    end if;
    insert into {schema}.inbox_deferred as d
    values (p_consumer, its_lane, place, its_id, its_copy, p_partition,
            p_offset, p_key, coalesce(p_payload, ''), p_envelope,
            to_timestamp(greatest(0, least(p_created_ms, 2e14)) / 1000.0), failures, crashed,
            interruption > 0, outcome = 'dead', due, inbox_requeue.error, session_user)
        on conflict on constraint inbox_deferred_message do update
       set copy = excluded.copy, "partition" = excluded."partition", "offset" = excluded."offset",
           key = excluded.key, payload = excluded.payload, envelope = excluded.envelope,
           attempts = excluded.attempts, crashes = excluded.crashes, alone = excluded.alone,
           blocked = excluded.blocked, due_at = excluded.due_at, error = coalesce(excluded.error, d.error),
           login = case d.login when '' then '' else excluded.login end;
    if place = first then
        update {schema}.inbox_lane l
           set head = place, trouble = kind, trouble_since = case when kind is not null then since end,
               ready_at = case when kind is null then l.ready_at end
         where l.consumer = p_consumer and l.lane = its_lane;
    end if;
    if kind is null or place > first then
        perform {schema}.inbox_review(p_consumer, array[its_lane], false);
    end if;
end
$$;

-- inbox_requeue for runtimes that always use an attempt. It ignores p_max_pending.
create or replace function {schema}.inbox_defer(
    p_consumer text, p_reference text, p_topic text, p_partition integer, p_offset bigint,
    p_key bytea, p_payload bytea, p_content_type text, p_headers jsonb, p_envelope bytea,
    p_created_ms bigint, p_attempts integer, p_error text, p_retry_ms bigint, p_ticket text,
    p_max_attempts integer, p_max_pending integer, p_block_key boolean,
    out outcome text, out attempts integer, out error text
)
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    select r.* into outcome, attempts, error from {schema}.inbox_requeue(
        p_consumer, p_reference, p_topic, p_partition, p_offset, p_key, p_payload, p_content_type, p_headers,
        p_envelope, p_created_ms, p_attempts, p_error, p_retry_ms, p_ticket, p_max_attempts, true,
        p_block_key) r;
end
$$;

-- Records an event of a process: 'start', 'alive', 'progress' or 'stop'. p_lost is the number of
-- records that the broker deleted unread since the last call. Returns whether a process of the
-- consumer crashed lately, so that the caller must call inbox_start before each attempt.
create or replace function {schema}.inbox_heartbeat(
    p_consumer text, p_instance text, p_event text, p_lost bigint
) returns boolean
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
    inherited integer;
    oldest timestamptz;
    scan_from constant timestamptz := {schema}.inbox_ready_from(p_consumer);
    previous constant timestamptz := (select p.seen_at from {schema}.inbox_process p
                                       where p.consumer = p_consumer and p.instance = p_instance);
    queued bigint := 0;
begin
    perform {schema}.inbox_authorize(p_consumer);
    if (p_event in ('start', 'alive', 'progress', 'stop') and octet_length(p_instance) <= 63
        and p_lost >= 0) is not true
    then
        raise exception using errcode = '22023', message = 'invalid event, instance or count',
            hint = 'the events are start, alive, progress and stop, and an instance has at most 63 bytes';
    end if;
    -- A process that has fallen silent has crashed. One that starts under a new name replaces it.
    with silent as (
        select p.instance, p.restarts from {schema}.inbox_process p
         where p.consumer = p_consumer and p.instance <> p_instance and p.running
           and p.seen_at < clock_timestamp() - interval '1 minute'
           for update skip locked),
    ended as (
        update {schema}.inbox_process p
           set running = false, crashed_at = clock_timestamp(),
               restarts = case when p_event = 'start' then 0 else p.restarts end
          from silent s where p.consumer = p_consumer and p.instance = s.instance)
    select max(s.restarts) + 1 into inherited from silent s;
    insert into {schema}.inbox_process (consumer, instance) values (p_consumer, p_instance)
        on conflict on constraint inbox_process_pkey do nothing;
    update {schema}.inbox_process p
       set restarts = case p_event
               when 'start' then greatest(p.restarts + p.running::integer, inherited)
               when 'alive' then p.restarts else 0 end,
           crashed_at = case when p_event = 'start' and p.running then clock_timestamp()
                             else p.crashed_at end,
           lost = case when p.lost_at > clock_timestamp() - interval '1 day' then p.lost else 0 end
                  + least(p_lost, 1e15),
           lost_at = case when p_lost > 0 then clock_timestamp() else p.lost_at end,
           running = p_event <> 'stop', seen_at = clock_timestamp()
     where p.consumer = p_consumer and p.instance = p_instance;
    if p_event = 'start' then
        delete from {schema}.inbox_process where ctid = any (array(
            select p.ctid from {schema}.inbox_process p
             where p.consumer = p_consumer and p.seen_at < clock_timestamp() - interval '1 day'
               and not p.running for update skip locked));
        delete from {schema}.inbox_started where ctid = any (array(
            select s.ctid from {schema}.inbox_started s
             where s.consumer = p_consumer and s.started_at < clock_timestamp() - interval '1 day'
               for update skip locked));
    end if;
    if p_event = 'stop' then
        -- Its last report would go on ageing. Its silence shows that nobody reads.
        update {schema}.inbox_consumer c set waits_since = null
         where c.consumer = p_consumer and c.instance = p_instance;
    end if;
    perform {schema}.inbox_sweep(p_consumer, coalesce(previous, now()));
    -- Deferred messages are unapplied, although the broker no longer counts them.
    select min(h.created_at) into oldest
      from {schema}.inbox_sample(p_consumer, scan_from, 1000) l,
           lateral {schema}.inbox_rows(p_consumer, l.lane, l.head, 1) h;
    if oldest is not null then
        update {schema}.inbox_consumer c set waits_since = least(c.waits_since, oldest)
         where c.consumer = p_consumer and c.instance = p_instance;
    end if;
    -- A process without a broker reports no count. Counts are summed, so one process gets the queue's.
    if exists (select from {schema}.inbox_fence f where f.consumer = p_consumer)
       and exists (select from {schema}.inbox_consumer c
                    where c.consumer = p_consumer and c.instance = p_instance and c.waiting is null)
    then
        if not exists (select from {schema}.inbox_process p
                        where p.consumer = p_consumer and p.instance < p_instance and p.running
                          and p.seen_at > clock_timestamp() - interval '30 seconds')
        then
            select g.waiting into queued from {schema}.inbox_figures(p_consumer, scan_from) g;
            update {schema}.inbox_consumer set waiting = 0 where ctid = any (array(
                select c.ctid from {schema}.inbox_consumer c
                 where c.consumer = p_consumer and c.waiting > 0 for update skip locked));
        end if;
        update {schema}.inbox_consumer c set waiting = queued
         where c.consumer = p_consumer and c.instance = p_instance;
    end if;
    return exists (select from {schema}.inbox_process p
                    where p.consumer = p_consumer
                      and p.crashed_at > clock_timestamp() - interval '3 minutes');
end
$$;
