-- The heartbeat of a consumer's process (consumer/README.md), and the repairs that run with it.
-- A step has no settings or privileges of its own, and runs with those of its caller.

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
    scan_from constant timestamptz := {schema}.inbox_ready_from(p_consumer);
    previous constant timestamptz := (select p.seen_at from {schema}.inbox_process p
                                       where p.consumer = p_consumer and p.instance = p_instance);
begin
    perform {schema}.inbox_authorize(p_consumer);
    if (p_event in ('start', 'alive', 'progress', 'stop') and octet_length(p_instance) <= 63
        and p_lost >= 0) is not true
    then
        raise exception using errcode = '22023', message = 'invalid event, instance or count',
            hint = 'the events are start, alive, progress and stop, and an instance has at most 63 bytes';
    end if;
    inherited := {schema}.inbox_heartbeat_detect_crashes(p_consumer, p_instance, p_event);
    perform {schema}.inbox_heartbeat_record(p_consumer, p_instance, p_event, p_lost, inherited);
    if p_event = 'start' then
        perform {schema}.inbox_heartbeat_prune(p_consumer);
    elsif p_event = 'stop' then
        -- Its last report would keep ageing. The lack of reports shows that no process reads.
        update {schema}.inbox_consumer c set waits_since = null
         where c.consumer = p_consumer and c.instance = p_instance;
    end if;
    perform {schema}.inbox_sweep(p_consumer, coalesce(previous, now()));
    perform {schema}.inbox_heartbeat_report_age(p_consumer, p_instance, scan_from);
    perform {schema}.inbox_heartbeat_report_count(p_consumer, p_instance, scan_from);
    return exists (select from {schema}.inbox_process p
                    where p.consumer = p_consumer
                      and p.crashed_at > clock_timestamp() - interval '3 minutes');
end
$$;

-- Marks the processes without a heartbeat for a minute as crashed. Returns the number of restarts
-- that a process inherits if it starts under a new name to replace them, or null.
create or replace function {schema}.inbox_heartbeat_detect_crashes(
    p_consumer text, p_instance text, p_event text
) returns integer
language plpgsql volatile
as $$
declare
    inherited integer;
begin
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
    return inherited;
end
$$;

-- Stores the event in the process's row. A start without a stop before it counts as a crash.
create or replace function {schema}.inbox_heartbeat_record(
    p_consumer text, p_instance text, p_event text, p_lost bigint, p_inherited integer
) returns void
language plpgsql volatile
as $$
begin
    insert into {schema}.inbox_process (consumer, instance) values (p_consumer, p_instance)
        on conflict on constraint inbox_process_pkey do nothing;
    update {schema}.inbox_process p
       set restarts = case p_event
               when 'start' then greatest(p.restarts + p.running::integer, p_inherited)
               when 'alive' then p.restarts else 0 end,
           crashed_at = case when p_event = 'start' and p.running then clock_timestamp()
                             else p.crashed_at end,
           lost = case when p.lost_at > clock_timestamp() - interval '1 day' then p.lost else 0 end
                  + least(p_lost, 1e15),
           lost_at = case when p_lost > 0 then clock_timestamp() else p.lost_at end,
           running = p_event <> 'stop', seen_at = clock_timestamp()
     where p.consumer = p_consumer and p.instance = p_instance;
end
$$;

-- Deletes the stopped processes and the records of attempts that are older than a day.
create or replace function {schema}.inbox_heartbeat_prune(p_consumer text) returns void
language plpgsql volatile
as $$
begin
    delete from {schema}.inbox_process where ctid = any (array(
        select p.ctid from {schema}.inbox_process p
         where p.consumer = p_consumer and p.seen_at < clock_timestamp() - interval '1 day'
           and not p.running for update skip locked));
    delete from {schema}.inbox_started where ctid = any (array(
        select s.ctid from {schema}.inbox_started s
         where s.consumer = p_consumer and s.started_at < clock_timestamp() - interval '1 day'
           for update skip locked));
end
$$;

-- Adds the oldest queued message to the process's report, because the broker no longer counts it.
create or replace function {schema}.inbox_heartbeat_report_age(
    p_consumer text, p_instance text, p_from timestamptz
) returns void
language plpgsql volatile
as $$
declare
    oldest timestamptz;
begin
    select min(h.created_at) into oldest
      from {schema}.inbox_sample(p_consumer, p_from, 1000) l,
           lateral {schema}.inbox_rows(p_consumer, l.lane, l.head, 1) h;
    if oldest is not null then
        update {schema}.inbox_consumer c set waits_since = least(c.waits_since, oldest)
         where c.consumer = p_consumer and c.instance = p_instance;
    end if;
end
$$;

-- A process without a broker reports no count. Counts are summed, so one process gets the queue's.
create or replace function {schema}.inbox_heartbeat_report_count(
    p_consumer text, p_instance text, p_from timestamptz
) returns void
language plpgsql volatile
as $$
declare
    queued bigint := 0;
begin
    if exists (select from {schema}.inbox_fence f where f.consumer = p_consumer)
       and exists (select from {schema}.inbox_consumer c
                    where c.consumer = p_consumer and c.instance = p_instance and c.waiting is null)
    then
        if not exists (select from {schema}.inbox_process p
                        where p.consumer = p_consumer and p.instance < p_instance and p.running
                          and p.seen_at > clock_timestamp() - interval '30 seconds')
        then
            select g.waiting into queued from {schema}.inbox_figures(p_consumer, p_from) g;
            update {schema}.inbox_consumer set waiting = 0 where ctid = any (array(
                select c.ctid from {schema}.inbox_consumer c
                 where c.consumer = p_consumer and c.waiting > 0 for update skip locked));
        end if;
        update {schema}.inbox_consumer c set waiting = queued
         where c.consumer = p_consumer and c.instance = p_instance;
    end if;
end
$$;

-- Repairs what was changed without these functions: a dead letter that an older release or a DELETE
-- removed, or a message that was deferred during the upgrade. It checks 1,000 lanes from a random
-- one on, and writes only for those that are wrong. p_since is the time of the previous call.
create or replace function {schema}.inbox_sweep(p_consumer text, p_since timestamptz) returns void
language plpgsql volatile
as $$
declare
    lanes_max constant integer := 1000;
    start constant uuid := gen_random_uuid();
    ready_from constant timestamptz := {schema}.inbox_ready_from(p_consumer);
    is_clean constant boolean := {schema}.inbox_is_clean();
    late_from constant timestamptz :=
        case when is_clean then '-infinity' else p_since - interval '30 seconds' end;
    wrong uuid[];
begin
    -- Lanes that were committed after scans had moved past their ready_at.
    update {schema}.inbox_lane set ready_at = clock_timestamp() where ctid = any (array(
        select l.ctid from {schema}.inbox_lane l
         where l.consumer = p_consumer and l.ready_at < ready_from and l.ready_at >= late_from
         order by l.ready_at limit 10 * lanes_max for update skip locked));
    -- The newest lease stays for its ready_from.
    delete from {schema}.inbox_lease where ctid = any (array(
        select s.ctid from {schema}.inbox_lease s
         where s.consumer = p_consumer
           and s.ends_at < (select least(n.ends_at, now()) from {schema}.inbox_lease n
                             where n.consumer = p_consumer order by n.ends_at desc limit 1)
           for update skip locked));
    if not is_clean then
        return;
    end if;
    wrong := {schema}.inbox_sweep_stuck_lanes(p_consumer, start, lanes_max);
    wrong := wrong || {schema}.inbox_sweep_empty_lanes(p_consumer, start, lanes_max);
    if wrong <> '{}' then
        perform {schema}.inbox_review(p_consumer, wrong, false);
    end if;
end
$$;

-- Returns the lanes that could run but that no fetch would find, and creates their missing rows. It
-- checks p_limit lanes after p_start, and wraps around.
create or replace function {schema}.inbox_sweep_stuck_lanes(p_consumer text, p_start uuid, p_limit integer)
returns uuid[]
language plpgsql volatile
as $$
declare
    wrong uuid[];
    missing uuid[];
begin
    with recursive walk (lane, wrapped, n) as (
        select p_start, false, 0
        union all
        select x.lane, w.wrapped or x.lane <= w.lane, w.n + 1
          from walk w, lateral (select coalesce(
                   (select d.lane from {schema}.inbox_deferred d
                     where d.consumer = p_consumer and d.lane > w.lane order by d.lane limit 1),
                   (select d.lane from {schema}.inbox_deferred d
                     where d.consumer = p_consumer order by d.lane limit 1)) offset 0) x (lane)
         where w.n < p_limit and x.lane is not null
           and not (w.wrapped and (x.lane > p_start or x.lane <= w.lane)))
    select array_agg(w.lane), array_agg(w.lane) filter (where l.head is null) into wrong, missing
      from walk w
      left join lateral {schema}.inbox_lane_of(p_consumer, w.lane) l on true,
           lateral {schema}.inbox_rows(p_consumer, w.lane, l.head, 1) h
     where w.n > 0
       and (l.head is null or l.ready_at is null and case
                when h.blocked then not exists (select from {schema}.inbox_blocker(p_consumer, h.message_id))
                else h.due_at is null end);
    if missing is not null then
        perform {schema}.inbox_reserve(p_consumer, missing, 0);
    end if;
    return wrong;
end
$$;

-- Returns the lanes whose messages were deleted, among p_limit lanes after p_start.
create or replace function {schema}.inbox_sweep_empty_lanes(p_consumer text, p_start uuid, p_limit integer)
returns uuid[]
language plpgsql volatile
as $$
begin
    return array(
        select l.lane
          from ((select l.lane, l.head from {schema}.inbox_lane l
                  where l.consumer = p_consumer and l.lane > p_start order by l.lane)
                union all
                (select l.lane, l.head from {schema}.inbox_lane l
                  where l.consumer = p_consumer and l.lane <= p_start order by l.lane)
                limit p_limit) l
         where not exists (select from {schema}.inbox_rows(p_consumer, l.lane, l.head, 1)));
end
$$;
