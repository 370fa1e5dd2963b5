-- How runtimes fetch from the queue (consumer/README.md). 16_inbox_lanes.sql explains the settings.
-- A step has no settings or privileges of its own, and runs with those of its caller.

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
        held[n] := {schema}.inbox_held_lane(packed, n);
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

-- Picks up to p_rows messages and about 16 MiB from the lanes that are not p_held or leased by
-- another run. Retries get half of that first, and whatever the other lanes leave.
create or replace function {schema}.inbox_take(
    p_consumer text, p_registered boolean, p_run uuid, p_held uuid[], p_from timestamptz, p_rows integer,
    out tids tid[], out lanes uuid[]
)
language plpgsql volatile
as $$
declare
    moment constant timestamptz := clock_timestamp();
    busy uuid[] := p_held || array(select s.lane from {schema}.inbox_leased(p_consumer, p_run, moment) s);
    room_bytes bigint := 16777216;
    room integer;
    ready integer;
    has_retries boolean;
    part record;
begin
    select '{}'::tid[], '{}'::uuid[],
           (select count(*) from (select from {schema}.inbox_ready(p_consumer, p_from) l
                                   where l.lane not in (select unnest(busy)) limit p_rows / 64 + 1) r),
           (select true from {schema}.inbox_deferred d
             where d.consumer = p_consumer and d.due_at <= moment order by d.due_at limit 1)
      into tids, lanes, ready, has_retries;
    for pass in 1..3 loop
        room := case pass when 1 then p_rows / 2 else p_rows - cardinality(tids) end;
        continue when (room > 0 and case pass when 1 then has_retries and ready > 0
                                              when 2 then ready > 0 else has_retries end) is not true;
        -- Even a single lane leaves half of the room, so that a slow key does not fill a process.
        part := {schema}.inbox_pick(p_consumer, p_registered, pass <> 2, busy || lanes, p_from, room,
                                    greatest(64, room / (ready + 1)),
                                    case pass when 1 then room_bytes / 2 else room_bytes end);
        tids := tids || part.tids;
        lanes := lanes || part.lanes;
        room_bytes := room_bytes - part.bytes;
    end loop;
    -- Another process may have committed its lease, and so unlocked its lanes, during the scan.
    if tids <> '{}' then
        select coalesce(array_agg(t.tid order by t.n), '{}'), coalesce(array_agg(distinct t.lane), '{}')
          into tids, lanes
          from unnest(tids, lanes) with ordinality t (tid, lane, n)
         where t.lane not in (select s.lane from {schema}.inbox_leased(p_consumer, p_run, moment) s);
    end if;
end
$$;

-- Picks messages that can run, lane by lane, from the lanes that are not p_busy. With p_retries these
-- are first messages whose due_at has passed. Otherwise they are up to p_lane_rows of each ready lane.
-- It returns each one's row and lane, and locks the lanes.
--
-- The loop calls no step, because every message of a queue with expiries passes all of its checks.
create or replace function {schema}.inbox_pick(
    p_consumer text, p_registered boolean, p_retries boolean, p_busy uuid[], p_from timestamptz,
    p_rows integer, p_lane_rows integer, p_bytes bigint,
    out tids tid[], out lanes uuid[], out bytes bigint
)
language plpgsql volatile
as $$
declare
    moment constant timestamptz := clock_timestamp();
    expiring constant boolean := exists (select from {schema}.inbox_expiry e where e.consumer = p_consumer);
    candidates refcursor;
    one record;
    current_lane uuid;
    is_first boolean;
    is_ended boolean;
    picked integer := 0;
    -- Bounds the work on lanes that are empty or expired.
    misses integer := 0;
    stale uuid[] := '{}';
begin
    select '{}', '{}', 0 into tids, lanes, bytes;
    if p_retries then
        candidates := {schema}.inbox_pick_retries(p_consumer, p_registered, p_busy, moment);
    else
        candidates := {schema}.inbox_pick_ready(p_consumer, p_registered, p_busy, p_from, p_lane_rows);
    end if;
    while picked < p_rows and bytes < p_bytes and misses < 4096 loop
        fetch candidates into one;
        exit when not found;
        if one.follows then
            -- Its wait is over, but not its turn.
            update {schema}.inbox_deferred set due_at = null where ctid = (
                select d.ctid from {schema}.inbox_deferred d where d.ctid = one.due_tid for update skip locked);
            misses := misses + 1;
            continue;
        elsif one.lane is distinct from current_lane then
            current_lane := one.lane;
            is_first := true;
            is_ended := false;
        end if;
        continue when is_ended;
        -- Nearly every message skips this block.
        if (one.due_at is null and not (one.blocked or one.alone or expiring) and one.locker = '0'
            and one.login = '') is not true
        then
            is_ended := one.tid is null or one.blocked
                or one.due_at is not null and not p_retries or one.alone and not is_first;
            if not (is_ended or p_registered or one.login in ('', session_user)) then
                is_ended := not {schema}.inbox_may_read(one.login);
            end if;
            if not is_ended and (one.locker <> '0' or one.alone) then
                -- A handler may be running it.
                perform from {schema}.inbox_deferred d where d.ctid = one.tid for update skip locked;
                is_ended := not found;
            end if;
            if is_ended then
                if is_first then
                    stale := stale || one.lane;
                    misses := misses + 1;
                end if;
                continue;
            end if;
            if expiring then
                delete from {schema}.inbox_deferred where ctid = (
                    select d.ctid from {schema}.inbox_deferred d
                     where d.ctid = one.tid
                       and (select e.copy = one.copy and e.expires_at <= moment from {schema}.inbox_expiry e
                             where e.consumer = p_consumer and e.lane = one.lane and e.position = one.position)
                       for update skip locked);
                if found then
                    stale := stale || one.lane;
                    misses := misses + 1;
                    continue;
                end if;
            end if;
            if one.alone then
                -- If two processes began it at once, each would take the other's attempt for a crash.
                update {schema}.inbox_deferred d set due_at = moment + interval '2 seconds'
                 where d.ctid = one.tid returning d.ctid into one.tid;
                is_ended := true;
            end if;
            if p_retries then
                -- The lane's other messages must be found after this one, even if the process ends.
                update {schema}.inbox_lane l set ready_at = coalesce(l.ready_at, moment)
                 where l.consumer = p_consumer and l.lane = one.lane;
            end if;
        end if;
        is_first := false;
        picked := picked + 1;
        tids[picked] := one.tid;
        lanes[picked] := one.lane;
        bytes := bytes + one.bytes;
    end loop;
    close candidates;
    if stale <> '{}' then
        perform {schema}.inbox_review(p_consumer, stale, false);
    end if;
end
$$;

-- Opens a cursor over the first message of each lane with a retry that is due, the earliest first.
-- `follows` is true if the retry is not that first message. Reading a row locks its lane.
create or replace function {schema}.inbox_pick_retries(
    p_consumer text, p_registered boolean, p_busy uuid[], p_now timestamptz
) returns refcursor
language plpgsql volatile
as $$
declare
    candidates refcursor;
begin
    open candidates for
        select d.lane, h.*, h.position <> d.position as follows, d.ctid as due_tid
          from (select d.ctid, d.lane, d.position from {schema}.inbox_deferred d
                 where d.consumer = p_consumer and d.due_at <= p_now
                   and d.lane not in (select unnest(p_busy))
                   and (p_registered or d.login in ('', session_user) or {schema}.inbox_may_read(d.login))
                 order by d.due_at offset 0) d,
               lateral (select l.head from {schema}.inbox_lane l
                         where l.consumer = p_consumer and l.lane = d.lane
                         limit 1 for update skip locked) l,
               lateral {schema}.inbox_rows(p_consumer, d.lane, l.head, 1) h;
    return candidates;
end
$$;

-- Opens a cursor with the same columns over the messages of the ready lanes, the longest wait first.
create or replace function {schema}.inbox_pick_ready(
    p_consumer text, p_registered boolean, p_busy uuid[], p_from timestamptz, p_lane_rows integer
) returns refcursor
language plpgsql volatile
as $$
declare
    candidates refcursor;
begin
    open candidates for
        select l.lane, h.*, false as follows, null::tid as due_tid
          from (select l.lane, l.head from {schema}.inbox_lane l
                 where l.consumer = p_consumer and l.ready_at >= p_from
                   and l.lane not in (select unnest(p_busy))
                   and (p_registered or coalesce(
                       (select h.login in ('', session_user) or {schema}.inbox_may_read(h.login)
                          from {schema}.inbox_rows(p_consumer, l.lane, l.head, 1) h), true))
                 order by l.ready_at for update skip locked) l
          left join lateral {schema}.inbox_rows(p_consumer, l.lane, l.head, p_lane_rows) h on true;
    return candidates;
end
$$;

-- The messages in these rows, as runtimes get them.
create or replace function {schema}.inbox_jobs(p_tids tid[])
returns table (reference text, attempts integer, alone boolean, "partition" integer, "offset" bigint,
               key bytea, payload bytea, envelope bytea)
language sql stable
as $$
    select d.* from unnest(p_tids) t (tid), lateral (
           select encode(uuid_send(d.message_id) || uuid_send(d.copy) || uuid_send(d.lane), 'hex'),
                  d.attempts, d.alone, d."partition", d."offset", d.key, d.payload, d.envelope
             from {schema}.inbox_deferred d where d.ctid = t.tid offset 0) d
$$;
