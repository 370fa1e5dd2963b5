-- The consumer's queue (docs/internals/consumers.md): runtimes fetch from it, destinations append to
-- it, and operators redrive into it. 16_inbox_lanes.sql explains the planner settings.

-- Renews the leases of the lanes in p_held, releases the run's other lanes, and returns up to
-- p_max_rows messages of further lanes, which it leases for 5 s. An idle call writes nothing.
create or replace function {schema}.inbox_fetch(p_consumer text, p_run uuid, p_held text, p_max_rows integer)
returns table (reference text, attempts integer, alone boolean, "partition" integer, "offset" bigint,
               key bytea, payload bytea, envelope bytea)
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
    registered constant boolean := {schema}.inbox_authorize(p_consumer);
    packed constant bytea := decode(coalesce(p_held, ''), 'hex');
    moment constant timestamptz := clock_timestamp();
    scan_from constant timestamptz := {schema}.inbox_ready_from(p_consumer);
    held uuid[] := '{}';
    own record;
    finished uuid[] := '{}';
    tids tid[] := '{}';
    taken uuid[] := '{}';
begin
    if (p_run is not null and p_max_rows >= 0 and length(packed) % 16 = 0) is not true then
        raise exception using errcode = '22023', message = 'invalid run, lanes or number of rows',
            hint = 'pass the run''s id, 32 hex digits for each lane, and 0 or more rows';
    end if;
    for n in 1..length(packed) / 16 loop
        held[n] := encode(substr(packed, n * 16 - 15, 16), 'hex');
    end loop;
    select s.ends_at, s.lanes into own from {schema}.inbox_lease s
     where s.consumer = p_consumer and s.ends_at >= moment and s.run = p_run
     order by s.ends_at desc limit 1;
    if own.lanes <> '{}' then
        finished := array(select unnest(own.lanes) except select unnest(held));
    end if;
    if finished <> '{}' then
        perform {schema}.inbox_review(p_consumer, finished, true);
    end if;
    if p_max_rows > 0 then
        select t.tids, t.lanes into tids, taken
          from {schema}.inbox_take(p_consumer, registered, p_run, held, scan_from, least(p_max_rows, 4096)) t;
    end if;
    if taken <> '{}' or finished <> '{}' or held <> '{}'
       and (cardinality(own.lanes) = cardinality(held) and own.ends_at > moment + interval '4.5 seconds') is not true
    then
        with replaced as (
            delete from {schema}.inbox_lease s
             where s.consumer = p_consumer and s.ends_at = own.ends_at and s.run = p_run)
        insert into {schema}.inbox_lease
        values (p_consumer, clock_timestamp() + interval '5 seconds', p_run, held || taken,
                least(moment - interval '3 seconds',
                      (select l.ready_at from {schema}.inbox_ready(p_consumer, scan_from) l limit 1)));
    end if;
    if pg_current_xact_id_if_assigned() is not null then
        -- A crash of the database may undo all of this.
        perform set_config('synchronous_commit', 'off', true), {schema}.inbox_limit_idle();
        return query select * from {schema}.inbox_jobs(tids);
    end if;
end
$$;

-- inbox_fetch for runtimes that lease nothing: at most 256 messages. The lanes that it returns go to
-- the back of the line, so that busy lanes do not starve the others.
create or replace function {schema}.inbox_due(p_consumer text)
returns table (reference text, attempts integer, alone boolean, "partition" integer, "offset" bigint,
               key bytea, payload bytea, envelope bytea)
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
    taken constant record := {schema}.inbox_take(p_consumer, {schema}.inbox_authorize(p_consumer), null, '{}',
                                                 {schema}.inbox_ready_from(p_consumer), 256);
begin
    if taken.lanes <> '{}' then
        perform {schema}.inbox_review(p_consumer, taken.lanes, true), {schema}.inbox_limit_idle();
        return query select * from {schema}.inbox_jobs(taken.tids);
    end if;
end
$$;

-- Adds messages to the queue in order, and returns a letter for each:
--
--   a  added                                 d  it is applied
--   f  this copy was dead-lettered           w  it already waits
--
-- A message whose dead letter blocks its key takes that letter's place. The rows belong to no login.
create or replace function {schema}.inbox_add(
    p_consumer text, p_references bytea, p_partitions integer[], p_offsets bigint[], p_keys bytea[],
    p_payloads bytea[], p_envelopes bytea[], p_created_ms bigint[], p_expires_ms bigint[]
) returns text
language plpgsql volatile
as $$
declare
    messages constant integer := length(p_references) / 48;
    ids uuid[];
    copies uuid[];
    lanes uuid[];
    -- The result's letters, and b for a message that replaces a blocking letter.
    verdicts text[] := array_fill('a'::text, array[messages]);
    known record;
    -- The position of each message that is added.
    places bigint[];
    reserved bigint[];
    added integer[];
    replacing integer[];
    violated text;
    n integer;
begin
    for i in 1..messages loop
        ids[i] := encode(substr(p_references, i * 48 - 47, 16), 'hex');
        copies[i] := encode(substr(p_references, i * 48 - 31, 16), 'hex');
        lanes[i] := encode(substr(p_references, i * 48 - 15, 16), 'hex');
    end loop;
    for known in
        select m.n::integer, o.lane from unnest(lanes, p_keys) with ordinality m (lane, key, n),
               lateral {schema}.inbox_open_lane(p_consumer, m.lane, m.key) o
         where o.lane <> m.lane
    loop
        lanes[known.n] := known.lane;
    end loop;
    -- Ids usually grow with time, and one above every known id needs no lookup. The queue is read
    -- last, because its dead index entries are all below the other two.
    for known in
        with finished (newest) as materialized (
            select greatest((select i.message_id from {schema}.inbox i
                              where i.consumer = p_consumer order by i.message_id desc limit 1),
                            (select f.message_id from {schema}.inbox_final f
                              where f.consumer = p_consumer order by f.message_id desc limit 1),
                            '00000000-0000-0000-0000-000000000000'))
        select m.n::integer, q.lane, case
                   when exists (select from {schema}.inbox_applied(p_consumer, m.id)) then 'd'
                   when (select true from {schema}.inbox_final f
                          where f.consumer = p_consumer and f.message_id = m.id and f.copy = m.copy) then 'f'
                   when q.blocked then 'b' when not q.blocked then 'w' else 'a' end as verdict
          from unnest(ids, copies) with ordinality m (id, copy, n)
          left join lateral {schema}.inbox_queued(p_consumer, m.id) q on true
         where m.id <= (select coalesce((select d.message_id from {schema}.inbox_deferred d
                                          where d.consumer = p_consumer and d.message_id > x.newest
                                          order by d.message_id desc limit 1), x.newest) from finished x)
    loop
        verdicts[known.n] := known.verdict;
        lanes[known.n] := coalesce(known.lane, lanes[known.n]);
    end loop;
    if exists (select from unnest(ids) id group by id having count(*) > 1) then
        for n in select r.n from (select m.n, row_number() over (partition by m.id, m.verdict order by m.n)
                                    from unnest(ids, verdicts) with ordinality m (id, verdict, n)
                                   where m.verdict in ('a', 'b')) r (n, nth)
                  where r.nth > 1
        loop
            verdicts[n] := 'w';
        end loop;
    end if;
    added := nullif(array_positions(verdicts, 'a'), '{}');
    replacing := nullif(array_positions(verdicts, 'b'), '{}');
    places := array_fill(0::bigint, array[messages]);
    if replacing is not null then
        -- All at once, because lanes are locked in order.
        perform {schema}.inbox_reserve(p_consumer, array(select lanes[i] from unnest(added || replacing) i), 0);
        foreach n in array replacing loop
            update {schema}.inbox_deferred d
               set copy = copies[n], "partition" = coalesce(p_partitions[n], 0), "offset" = p_offsets[n],
                   key = p_keys[n], payload = coalesce(p_payloads[n], ''), envelope = p_envelopes[n],
                   attempts = 0, crashes = 0, alone = false, blocked = false, due_at = null, login = ''
             where d.consumer = p_consumer and d.message_id = ids[n] and d.lane = lanes[n] and d.blocked
            returning array[d.position] into reserved;
            if found then
                places[n] := reserved[1];
            elsif exists (select from {schema}.inbox_queued(p_consumer, ids[n])) then
                verdicts[n] := 'w';
            else
                -- The letter was forgotten meanwhile.
                verdicts[n] := 'a';
                added := array(select unnest(added || n) order by 1);
            end if;
        end loop;
        perform {schema}.inbox_review(p_consumer, array(select lanes[i] from unnest(added || replacing) i), false);
    end if;
    if added is not null then
        reserved := {schema}.inbox_reserve(p_consumer, array(select lanes[i] from unnest(added) i), 1);
        for i in 1..cardinality(added) loop
            places[added[i]] := reserved[i];
        end loop;
        -- ON CONFLICT would cost every message a tenth more.
        loop
            begin
                insert into {schema}.inbox_deferred
                select p_consumer, m.lane, m.place, m.id, m.copy, coalesce(m.part, 0), m.off, m.key,
                       coalesce(m.payload, ''), m.envelope,
                       to_timestamp(greatest(0, least(m.created_ms, 2e14::bigint))::float8 / 1000),
                       0, 0, false, false, null, null, ''
                  from unnest(verdicts, lanes, places, ids, copies, p_partitions, p_offsets,
                              p_keys, p_payloads, p_envelopes, p_created_ms)
                       m (verdict, lane, place, id, copy, part, off, key, payload, envelope, created_ms)
                 where m.verdict = 'a';
                exit;
            exception when unique_violation then
                get stacked diagnostics violated = constraint_name;
                if violated <> 'inbox_deferred_message'
                   or current_setting('transaction_isolation') <> 'read committed'
                then
                    raise;
                end if;
                -- Another transaction added some of them while this one waited for their lanes.
                foreach n in array added loop
                    if exists (select from {schema}.inbox_queued(p_consumer, ids[n])) then
                        verdicts[n] := 'w';
                    end if;
                end loop;
            end;
        end loop;
    end if;
    if array_remove(p_expires_ms, null) <> '{}' then
        insert into {schema}.inbox_expiry
        select p_consumer, m.lane, m.place, m.copy,
               to_timestamp(greatest(0, least(m.expires_ms, 2e14::bigint))::float8 / 1000)
          from unnest(verdicts, lanes, places, copies, p_expires_ms)
               m (verdict, lane, place, copy, expires_ms)
         where m.verdict in ('a', 'b') and m.expires_ms is not null
            on conflict on constraint inbox_expiry_pkey do update
           set copy = excluded.copy, expires_at = excluded.expires_at;
    end if;
    return replace(array_to_string(verdicts, ''), 'b', 'a');
end
$$;

-- Appends a relay's batch. The outcome is ok with the verdicts of inbox_add, or nothing is appended:
-- fenced, with the newer epoch, or full, if 10,000 messages can run. An empty batch only asks, and
-- without an epoch it writes nothing.
create or replace function {schema}.inbox_append(
    p_consumer text, p_incarnation text, p_destination text, p_epoch bigint, p_references text,
    p_offsets bigint[], p_keys bytea[], p_payloads bytea[], p_envelopes bytea[], p_created_ms bigint[],
    p_expires_ms bigint[], out outcome text, out epoch bigint, out verdicts text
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
    runnable_max constant integer := 10000;
    packed constant bytea := decode(coalesce(p_references, ''), 'hex');
    messages constant integer := length(packed) / 48;
    -- A batch of this size is worth an update of the destination's row.
    is_large constant boolean := messages >= 100;
    is_recent boolean;
    its_room bigint;
    scan_from timestamptz;
begin
    if (octet_length(p_consumer) between 1 and 63) is not true then
        raise exception using errcode = '22023', message = 'consumer must be 1 to 63 bytes long';
    end if;
    if length(packed) % 48 <> 0 or messages > 0 and (p_epoch is not null and messages = all (array[
           cardinality(p_offsets), cardinality(p_keys), cardinality(p_payloads), cardinality(p_envelopes),
           cardinality(p_created_ms), coalesce(cardinality(p_expires_ms), messages)])) is not true
    then
        raise exception using errcode = '22023', message = 'invalid batch',
            hint = 'pass an epoch, and for each message 96 hex digits and one element of each array';
    end if;
    verdicts := '';
    if p_epoch is not null then
        perform {schema}.inbox_limit_idle();
        if current_setting('synchronous_commit') = 'off' then
            perform set_config('synchronous_commit', 'local', true);
        end if;
        -- This locks the row in any case, so an older epoch cannot commit after a newer one.
        insert into {schema}.inbox_fence as f values (p_consumer, p_incarnation, p_destination, p_epoch)
            on conflict on constraint inbox_fence_pkey do update set epoch = p_epoch where f.epoch < p_epoch;
        select f.epoch, f.room, f.appended_at between now() - interval '1 second' and now()
          into epoch, its_room, is_recent from {schema}.inbox_fence f
         where f.consumer = p_consumer and f.incarnation = p_incarnation and f.destination = p_destination;
    end if;
    if epoch > p_epoch then
        outcome := 'fenced';
        return;
    end if;
    -- Counting costs as much as a large batch, so these use up the room that the last count found.
    if (is_large and is_recent and its_room > 0) is not true then
        scan_from := {schema}.inbox_ready_from(p_consumer);
        select runnable_max - coalesce(sum(r.size), 0) into its_room
          from (select l.tail - l.head + 1 from {schema}.inbox_ready(p_consumer, scan_from) l
                 where l.trouble is null limit runnable_max) r (size);
    end if;
    outcome := case when its_room > 0 then 'ok' else 'full' end;
    if outcome = 'ok' and messages > 0 then
        verdicts := {schema}.inbox_add(p_consumer, packed, null, p_offsets, p_keys, p_payloads,
                                       p_envelopes, p_created_ms, p_expires_ms);
        if is_large or is_recent is not true then
            update {schema}.inbox_fence f set appended_at = clock_timestamp(), room = its_room - messages
             where f.consumer = p_consumer and f.incarnation = p_incarnation and f.destination = p_destination;
        end if;
    end if;
end
$$;

-- The lane that a dead letter's message joins.
create or replace function {schema}.inbox_letter_lane(p_consumer text, p_id uuid, p_key bytea, p_headers jsonb)
returns table (lane uuid)
language sql stable
as $$
    select o.lane from {schema}.inbox_open_lane(p_consumer, coalesce(
        {schema}.inbox_store_lane(p_key, p_headers), left(encode(sha256(p_key), 'hex'), 32)::uuid, p_id), p_key) o
$$;

-- Moves dead letters into their consumers' queues. An element of p_payloads or p_headers that is not
-- null replaces the letter's. The outcome of each is one of:
--
--   queued   the letter is deleted           applied    the message was, so the letter is deleted
--   waiting  another copy is in the queue    no_reader  nothing shows that the consumer reads one
--   no_id    the letter has no message id    missing    there is no such letter
create or replace function {schema}.inbox_redrive(
    p_letters bigint[], p_payloads bytea[] default null, p_headers jsonb[] default null
) returns table (letter bigint, outcome text)
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
set lock_timeout = '10s'
set timezone = 'UTC'
as $$
declare
    given record;
    dead record;
    token text;
    digits text;
    enqueued timestamptz;
begin
    if cardinality(p_payloads) <> cardinality(p_letters) or cardinality(p_headers) <> cardinality(p_letters)
       or exists (select from unnest(p_headers) h
                   where jsonb_typeof(h) <> 'object'
                      or jsonb_path_exists(h, 'strict $.* ? (@.type() != "string")', silent => true))
    then
        raise exception using errcode = '22023', message = 'invalid payloads or headers',
            hint = 'pass one element for each letter, and headers as a JSON object whose values are strings';
    end if;
    if current_setting('synchronous_commit') = 'off' then
        perform set_config('synchronous_commit', 'local', true);
    end if;
    -- In the order in which inbox_append locks lanes, so that the two cannot deadlock.
    perform {schema}.inbox_reserve(x.consumer, x.lanes, 0)
       from (select d.consumer, array_agg(o.lane)
               from {schema}.inbox_dead d,
                    lateral {schema}.inbox_letter_lane(d.consumer, d.message_id, d.key, d.headers) o
              where d.id = any (p_letters) and d.message_id is not null
              group by d.consumer order by d.consumer) x (consumer, lanes);
    for given in select * from unnest(p_letters, p_payloads, p_headers) g (id, payload, headers) loop
        letter := given.id;
        select d.*, (select o.lane from {schema}.inbox_letter_lane(d.consumer, d.message_id, d.key, d.headers) o)
               as lane into dead
          from {schema}.inbox_dead d where d.id = given.id for update;
        if not found then
            outcome := 'missing';
        elsif dead.message_id is null then
            outcome := 'no_id';
        elsif not (exists (select from {schema}.inbox_process p where p.consumer = dead.consumer)
                   or exists (select from {schema}.inbox_fence f where f.consumer = dead.consumer)
                   or exists (select from {schema}.inbox_final f
                               where f.consumer = dead.consumer and f.message_id = dead.message_id))
        then
            outcome := 'no_reader';
        else
            dead.payload := coalesce(given.payload, dead.payload);
            token := format('%s %s', (extract(epoch from clock_timestamp()) * 1000000)::bigint, dead.consumer);
            dead.headers := coalesce(given.headers, dead.headers) - 'outbox-blocks-key'
                            || jsonb_build_object('outbox-redrive', token);
            -- A UUID of version 7 starts with its time.
            digits := encode(uuid_send(dead.message_id), 'hex');
            enqueued := least(dead.dead_at, case when substr(digits, 13, 1) = '7' then
                to_timestamp(('x' || left(digits, 12))::bit(48)::bigint / 1000.0) end);
            outcome := case {schema}.inbox_add(
                dead.consumer,
                uuid_send(dead.message_id) || substr(sha256(dead.payload || convert_to(
                    format(E'\n%s\n%s', dead.headers ->> 'outbox-redelivery', token), 'UTF8')), 1, 16)
                    || uuid_send(dead.lane),
                array[dead."partition"], array[dead."offset"], array[dead.key], array[dead.payload],
                array[convert_to(jsonb_build_object(
                    'topic', dead.topic, 'content_type', dead.content_type, 'headers', dead.headers - 'outbox-tombstone',
                    'raw_headers', null, 'time', enqueued,
                    'tombstone', dead.headers @> '{"outbox-tombstone": "true"}' and dead.payload = '')::text, 'UTF8')],
                array[(extract(epoch from now()) * 1000)::bigint], null)
                when 'a' then 'queued' when 'd' then 'applied' else 'waiting' end;
            if outcome <> 'waiting' then
                delete from {schema}.inbox_dead d where d.id = given.id;
            end if;
        end if;
        if outcome not in ('missing', 'no_id', 'queued') then
            perform {schema}.inbox_review(dead.consumer, array[dead.lane], false);
        end if;
        return next;
    end loop;
end
$$;

-- Lets keys continue at once after their dead letters or queued messages were deleted. It takes the
-- ids of the letters' messages, and the lanes of the deleted rows.
create or replace function {schema}.inbox_release(
    p_consumer text, p_message_ids uuid[], p_lanes uuid[] default null
) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
    lanes constant uuid[] := array(
        select r.lane from unnest(p_lanes) r (lane), lateral {schema}.inbox_lane_of(p_consumer, r.lane) l
        union
        select q.lane from unnest(p_message_ids) m (id), lateral {schema}.inbox_queued(p_consumer, m.id) q);
begin
    if lanes <> '{}' then
        perform {schema}.inbox_reserve(p_consumer, lanes, 0);
        perform {schema}.inbox_review(p_consumer, lanes, false);
    end if;
end
$$;

-- The figures of each consumer that has queued messages or a destination (docs/reference/sql.md).
create or replace function {schema}.inbox_queues()
returns table (consumer text, waiting bigint, runnable bigint, oldest_at timestamptz,
               oldest_runnable_at timestamptz, retrying bigint, near_exhaustion bigint, postponed bigint,
               unavailable bigint, unavailable_since timestamptz, unavailable_reason text,
               blocked_keys bigint, has_destination boolean, appended_at timestamptz, seen_at timestamptz,
               failing_since timestamptz, runnable_since timestamptz)
language sql volatile security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
set row_security = off
as $$
    with recursive queued (name) as (
        (select l.consumer from {schema}.inbox_lane l where {schema}.inbox_is_clean() order by l.consumer limit 1)
        union all
        select (select l.consumer from {schema}.inbox_lane l where l.consumer > q.name order by l.consumer limit 1)
          from queued q where q.name is not null)
    select c.name, g.waiting, g.runnable, g.oldest_at, g.oldest_runnable_at, g.retrying, g.near_exhaustion,
           g.postponed, g.unavailable, g.unavailable_since,
           (select d.error from {schema}.inbox_deferred d where d.ctid = g.unavailable_row),
           g.blocked_keys, f.fences > 0, f.appended_at,
           (select max(p.seen_at) from {schema}.inbox_process p where p.consumer = c.name),
           g.failing_since, g.runnable_since
      from (select n.name, {schema}.inbox_ready_from(n.name)
              from ((select q.name from queued q where q.name is not null limit 10000)
                    union
                    (select distinct p.consumer from {schema}.inbox_process p limit 10000)
                    union
                    select f.consumer from {schema}.inbox_fence f) n) c (name, ready_from),
           lateral {schema}.inbox_figures(c.name, c.ready_from) g,
           lateral (select count(*), max(f.appended_at) from {schema}.inbox_fence f
                     where f.consumer = c.name) f (fences, appended_at)
     where f.fences + g.waiting + g.blocked_keys > 0
     order by c.name
$$;
