
-- Validation of recurring timers. Relays compute the occurrences (outbox_core::Schedule), so these
-- functions accept only what a relay accepts.

-- Returns the first problem with a cron expression, or NULL.
create function {schema}.cron_problem(cron text) returns text
language plpgsql immutable parallel safe
set search_path = pg_catalog, pg_temp
as $$
declare
    labels constant text[] := '{minute,hour,day of month,month,day of week}';
    lowest constant int[] := '{0,0,1,1,0}';
    highest constant int[] := '{59,23,31,12,7}';
    months constant text[] := '{JAN,FEB,MAR,APR,MAY,JUN,JUL,AUG,SEP,OCT,NOV,DEC}';
    weekdays constant text[] := '{SUN,MON,TUE,WED,THU,FRI,SAT}';
    month_days constant int[] := '{31,29,31,30,31,30,31,31,30,31,30,31}';
    fields constant text[] :=
        array_remove(regexp_split_to_array(cron collate "C", '[[:space:]]+'), '');
    part text;
    piece text[];
    bounds int[];
    step int;
    first_day int := 31;
    last_day int := 0;
begin
    if array_to_string(fields, ' ') in ('@hourly', '@daily', '@weekly', '@monthly', '@yearly') then
        return null;
    elsif cardinality(fields) <> 5 then
        return format('it has %s fields, not 5: minute hour day-of-month month day-of-week',
                      cardinality(fields));
    end if;
    for f in 1..5 loop
        foreach part in array string_to_array(upper(fields[f] collate "C"), ',') loop
            piece := regexp_match(part collate "C",
                '^(?:[*]|([0-9]{1,9}|[A-Z]{3})(?:-([0-9]{1,9}|[A-Z]{3}))?)(?:/([0-9]{1,9}))?$');
            if piece is null then
                return format('%s %s is not *, N or A-B, with an optional /STEP', labels[f],
                              to_json(part));
            end if;
            bounds := array[lowest[f], highest[f]];
            for b in 1..2 loop
                continue when piece[b] is null;
                bounds[b] := case when piece[b] ~ '^[0-9]' then piece[b]::int
                                  when f = 4 then array_position(months, piece[b])
                                  when f = 5 then array_position(weekdays, piece[b]) - 1 end;
                if (bounds[b] between lowest[f] and highest[f]) is not true then
                    return format('%s %s is out of range: %s to %s', labels[f], piece[b],
                                  lowest[f], highest[f]);
                end if;
            end loop;
            if piece[1] is not null and piece[2] is null and piece[3] is null then
                bounds[2] := bounds[1];
            end if;
            step := coalesce(piece[3]::int, 1);
            -- Days of the week may wrap around, as in FRI-MON.
            if step = 0 or f < 5 and step > highest[f] then
                return format('the step in %s is out of range: 1 to %s', to_json(part), highest[f]);
            elsif f < 5 and bounds[1] > bounds[2] then
                return format('the range %s ends before it starts', to_json(part));
            elsif f = 4 and part collate "C" ~ '[A-Z]-[0-9]|[0-9]-[A-Z]|^[A-Z]+/' then
                return format('month %s needs a range of two names or of two numbers', to_json(part));
            elsif f = 3 then
                first_day := least(first_day, bounds[1]);
            elsif f = 4 then
                for m in bounds[1]..bounds[2] by step loop
                    last_day := greatest(last_day, month_days[m]);
                end loop;
            end if;
        end loop;
    end loop;
    -- If neither day field starts with a star, the day of the week alone is enough.
    if first_day > last_day and '*' in (left(fields[3], 1), left(fields[5], 1)) then
        return 'none of its months has such a day';
    end if;
    return null;
end
$$;

-- Returns whether this is the name of an IANA time zone.
--
-- AT TIME ZONE is fast, but also accepts abbreviations, which have no slash, and POSIX rules, which
-- have a digit. pg_timezone_names reads every zone's file, so it decides only about such names.
create function {schema}.is_time_zone(name text) returns boolean
language plpgsql stable
set search_path = pg_catalog, pg_temp
as $$
declare
    lowered constant text collate "C" := lower(name collate "C");
begin
    if lowered = 'utc' then
        return true;
    elsif lowered ~ '^(posix|right/|localtime$)' then
        return false; -- Other files in the system's zone directory.
    end if;
    perform now() at time zone name;
    if lowered ~ '^[a-z]+(/[a-z_-]+)+$' then
        return true;
    end if;
    return exists (select from pg_timezone_names z where lower(z.name collate "C") = lowered);
exception when data_exception then
    return false;
end
$$;

-- Named timers (docs/guides/timers.md): the table, and the functions that set and cancel them.

-- A timer waits here until a relay moves it into the message table. Its row lock decides every race.
-- Fired timers leave dead entries at the start of timer_due, which each poll has to skip. So
-- autovacuum runs early, and never skips the indexes.
create table {schema}.timer (
    name         text        collate "C" not null constraint timer_pkey primary key,
    id           uuid        not null,
    topic        text        collate "C" not null,
    key          text        collate "C",
    payload      bytea       not null,
    content_type text        collate "C",
    headers      jsonb,
    -- When a relay next handles it.
    fire_at      timestamptz not null,
    -- When it was first set. If it recurs: when its schedule was set, or its last occurrence.
    since        timestamptz not null,
    cron         text        collate "C",
    time_zone    text        collate "C",
    -- Why a relay could not fire it.
    problem      text
) with (autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000,
        vacuum_index_cleanup = on);
create index timer_due on {schema}.timer (fire_at);
create index timer_failing on {schema}.timer (name) where problem is not null;

-- Returns the problem with a required text argument, or NULL.
create function {schema}.text_problem(argument text, value text, bytes_max integer) returns text
language plpgsql immutable parallel safe
set search_path = pg_catalog, pg_temp
as $$
begin
    if value is null or octet_length(value) = 0 then
        return format('%s is %s: give at least one character', argument,
                      case when value is null then 'null' else 'empty' end);
    elsif octet_length(value) > bytes_max then
        return format('%s is %s bytes long, the limit is %s', argument, octet_length(value), bytes_max);
    end if;
    return null;
end
$$;

-- Returns the first problem with the arguments that say when a timer fires, or NULL.
create function {schema}.timing_problem(
    fire_at timestamptz, delay interval, cron text, time_zone text, max_wait interval
) returns text
language plpgsql stable
set search_path = pg_catalog, pg_temp
as $$
begin
    if num_nonnulls(fire_at, delay, cron) <> 1 then
        return format('%s of fire_at, delay and cron are set: give exactly one',
                      num_nonnulls(fire_at, delay, cron));
    elsif fire_at < timestamptz '0001-01-01 00:00+00' or fire_at >= timestamptz '10000-01-01 00:00+00' then
        return format('fire_at is %s: give a time in the years 1 to 9999', fire_at);
    elsif delay not between interval '0' and interval '36500 days' then
        return format('delay is %s: give 0 ms to 36500 days', delay);
    elsif max_wait not between interval '1 ms' and interval '36500 days' then
        return format('max_wait is %s: give 1 ms to 36500 days', max_wait);
    elsif cron is null then
        return 'time_zone ' || to_json(time_zone) || ' cannot be given without cron';
    elsif max_wait is not null then
        return 'max_wait cannot be combined with cron';
    end if;
    return coalesce(
        {schema}.text_problem('cron', cron, 512),
        'cron ' || to_json(cron) || ' is invalid: ' || {schema}.cron_problem(cron),
        {schema}.text_problem('time_zone', time_zone, 63),
        case when not {schema}.is_time_zone(time_zone) then
            format('time_zone %s is not a time zone: give an IANA name such as Europe/Berlin or UTC',
                   to_json(time_zone))
        end);
end
$$;

-- Sets or replaces a timer with any payload, and returns the id of its message.
--
-- The functions that find a timer by name disable sequential scans: a session may cache its plan
-- while the table is empty.
create function {schema}.set_timer_bytes(
    name text, topic text, payload bytea, content_type text, fire_at timestamptz default null,
    delay interval default null, cron text default null, time_zone text default null,
    max_wait interval default null, key text default null, headers jsonb default '{}',
    id uuid default null
) returns uuid
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
declare
    set_at constant timestamptz := clock_timestamp();
    invalid text;
    stored record;
    next_id uuid;
    next_since timestamptz;
    next_fire_at timestamptz;
begin
    headers := nullif(headers, '{}');
    if cron is not null then
        time_zone := coalesce(time_zone, 'UTC');
    end if;
    invalid := coalesce(
        {schema}.text_problem('name', name, 512),
        {schema}.timing_problem(fire_at, delay, cron, time_zone, max_wait),
        {schema}.message_problem(topic, key, payload, content_type, headers, null, null),
        case when cron is not null then
            {schema}.headers_problem(headers || '{"outbox-occurrence": "2000-01-01T00:00:00Z"}')
        end);
    if invalid is not null then
        perform {schema}.refuse(invalid);
    end if;
    content_type := nullif(content_type, 'application/json');
    id := coalesce(id, {schema}.uuid_v7());
    loop
        select t.id, t.since, t.fire_at, t.cron, t.time_zone into stored
          from {schema}.timer t where t.name = set_timer_bytes.name for update;
        if stored.cron = cron and stored.time_zone = time_zone then
            next_id := stored.id;
            next_since := stored.since;
            next_fire_at := stored.fire_at;
        else
            next_id := id;
            next_since := case when found and stored.cron is null and cron is null
                               then stored.since else set_at end;
            -- A new recurring timer is due immediately, so that a relay computes its first occurrence.
            next_fire_at := least(coalesce(fire_at, set_at + delay, set_at), next_since + max_wait);
        end if;
        if next_fire_at >= stored.fire_at then
            update {schema}.timer t
               set (id, topic, key, payload, content_type, headers, fire_at, since, cron, time_zone, problem)
                 = (next_id, set_timer_bytes.topic, set_timer_bytes.key, set_timer_bytes.payload,
                    set_timer_bytes.content_type, set_timer_bytes.headers, next_fire_at, next_since,
                    set_timer_bytes.cron, set_timer_bytes.time_zone, null)
             where t.name = set_timer_bytes.name;
            return next_id;
        elsif found then
            -- An earlier time needs an insert: a relay for many stores does not visit a database
            -- whose count of inserted rows is unchanged.
            delete from {schema}.timer t where t.name = set_timer_bytes.name;
        end if;
        insert into {schema}.timer
            (name, id, topic, key, payload, content_type, headers, fire_at, since, cron, time_zone)
        values
            (name, next_id, topic, key, payload, content_type, headers, next_fire_at, next_since, cron,
             time_zone)
            on conflict on constraint timer_pkey do nothing;
        if found then
            return next_id;
        end if;
    end loop;
end
$$;

-- Sets or replaces a timer with a JSON payload.
create function {schema}.set_timer(
    name text, topic text, payload jsonb, fire_at timestamptz default null,
    delay interval default null, cron text default null, time_zone text default null,
    max_wait interval default null, key text default null, headers jsonb default '{}',
    id uuid default null
) returns uuid
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    return {schema}.set_timer_bytes(name, topic, convert_to(payload::text, 'UTF8'), null, fire_at,
                                    delay, cron, time_zone, max_wait, key, headers, id);
end
$$;

-- Deletes a timer, and returns its topic, or NULL if there is none.
create function {schema}.delete_timer(name text) returns text
language plpgsql volatile
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
as $$
declare
    invalid constant text := {schema}.text_problem('name', name, 512);
    deleted text;
begin
    if invalid is not null then
        perform {schema}.refuse(invalid);
    end if;
    loop
        delete from {schema}.timer t where t.name = delete_timer.name returning t.topic into deleted;
        -- The transaction for which the delete waited may have replaced the row with a new one.
        exit when found or not exists (select from {schema}.timer t where t.name = delete_timer.name);
    end loop;
    return deleted;
end
$$;

-- Returns true if the timer was cancelled in time, and false if it has fired or does not exist.
create function {schema}.cancel_timer(name text) returns boolean
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    return {schema}.delete_timer(name) is not null;
end
$$;

-- set_timer_bytes for operators. The audit log gets the topic, because a name may be personal data.
create function {schema}.set_timer_audited(
    name text, topic text, payload bytea, content_type text, fire_at timestamptz, delay interval,
    cron text, time_zone text, max_wait interval, key text, headers jsonb, id uuid
) returns uuid
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    id := {schema}.set_timer_bytes(name, topic, payload, content_type, fire_at, delay, cron,
                                   time_zone, max_wait, key, headers, id);
    perform {schema}.note_decision('set_timer', topic, 1);
    return id;
end
$$;

-- cancel_timer for operators.
create function {schema}.cancel_timer_audited(name text) returns boolean
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
declare
    topic constant text := {schema}.delete_timer(name);
begin
    if topic is not null then
        perform {schema}.note_decision('cancel_timer', topic, 1);
    end if;
    return topic is not null;
end
$$;

-- How a relay fires timers: in one transaction, it calls lock_timers, computes the occurrences of
-- the recurring ones, and calls fire_timer for each.

-- Takes the lock of a strict key, unless another transaction holds it. A relay must not wait for a
-- writer while it holds timers: the writer may be about to cancel one of them.
create function {schema}.try_lock_hash(hash bigint) returns boolean
language plpgsql volatile
set search_path = pg_catalog, pg_temp
set lock_timeout = '1ms'
as $$
begin
    perform from {schema}.strict_key k where k.hash = try_lock_hash.hash for update skip locked;
    if found then
        return true;
    elsif exists (select from {schema}.strict_key k where k.hash = try_lock_hash.hash) then
        return false;
    end if;
    -- The key is new, and an insert has no NOWAIT.
    begin
        perform {schema}.lock_hash(hash);
        return true;
    exception when lock_not_available then
        return false;
    end;
end
$$;

-- Locks and returns the earliest due timers: at most 500, and about 16 MiB of payloads. It skips a
-- timer whose row or strict key another transaction holds.
--
-- The settings force a scan of timer_due that stops early. Any other plan would lock the strict
-- keys of all due timers.
create function {schema}.lock_timers()
returns table (name text, id uuid, since timestamptz, cron text, time_zone text)
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
set plan_cache_mode = force_generic_plan
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
as $$
declare
    due_at constant timestamptz := clock_timestamp();
    bytes_left bigint := 16777216;
    bytes integer;
begin
    for name, id, since, cron, time_zone, bytes in
        select t.name, t.id, t.since, t.cron, t.time_zone, octet_length(t.payload)
          from {schema}.timer t
         where t.fire_at <= due_at
           and (t.key is null
                or (select {schema}.try_lock_hash({schema}.key_lock(t.topic, t.key))
                      from {schema}.topic s where s.name = t.topic and s.strict) is not false)
         order by t.fire_at limit 500
           for update of t skip locked
    loop
        return next;
        bytes_left := bytes_left - bytes;
        exit when bytes_left <= 0;
    end loop;
end
$$;

-- Handles one locked timer, and returns whether it has enqueued a message.
--
-- id is that message's id, or NULL if a recurring timer has no occurrence yet. The other arguments
-- are NULL for a one-shot timer, and otherwise its outbox_core::store_rules::Recurrence. A message
-- that exceeds the store's current limits stays a timer, and is tried again in a minute.
create function {schema}.fire_timer(
    name text, id uuid, occurrence text, since timestamptz, fire_at timestamptz, problem text
) returns boolean
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_generic_plan
set enable_seqscan = off
set jit = off
as $$
declare
    due record;
    invalid text;
begin
    select t.topic, t.key, t.payload, t.content_type, t.headers, t.since, t.cron into strict due
      from {schema}.timer t where t.name = fire_timer.name for update;
    if occurrence is not null then
        due.headers := coalesce(due.headers, '{}') || jsonb_build_object('outbox-occurrence', occurrence);
    end if;
    if id is not null then
        invalid := {schema}.message_problem(due.topic, due.key, due.payload, due.content_type,
                                            due.headers, null, null);
    end if;
    if invalid is not null then
        id := null;
        since := due.since;
        fire_at := clock_timestamp() + interval '1 minute';
        problem := invalid;
    elsif id is not null then
        perform {schema}.enqueue_bytes(due.topic, due.payload, due.content_type, due.key,
                                       due.headers, null, null, id);
    end if;
    if due.cron is null and id is not null then
        delete from {schema}.timer t where t.name = fire_timer.name;
    else
        update {schema}.timer t
           set since = fire_timer.since, fire_at = fire_timer.fire_at, problem = fire_timer.problem
         where t.name = fire_timer.name;
    end if;
    return id is not null;
end
$$;

revoke all on function
    {schema}.cron_problem,
    {schema}.is_time_zone,
    {schema}.text_problem,
    {schema}.timing_problem,
    {schema}.set_timer_bytes,
    {schema}.set_timer,
    {schema}.delete_timer,
    {schema}.cancel_timer,
    {schema}.set_timer_audited,
    {schema}.cancel_timer_audited,
    {schema}.try_lock_hash,
    {schema}.lock_timers,
    {schema}.fire_timer
  from public;

do $$
begin
    perform {schema}.grant_if(r, 'select on {schema_in_text}.timer')
       from unnest(array['outbox_operator', 'outbox_reader', 'outbox_relay']) r;
    perform {schema}.grant_if(r, 'execute on function {schema_in_text}.' || f)
       from (values
        ('outbox_writer', 'set_timer(text, text, jsonb, timestamptz, interval, text, text, interval, '
            'text, jsonb, uuid)'),
        ('outbox_writer', 'set_timer_bytes(text, text, bytea, text, timestamptz, interval, text, text, '
            'interval, text, jsonb, uuid)'),
        ('outbox_writer', 'cancel_timer(text)'),
        ('outbox_operator', 'set_timer_audited(text, text, bytea, text, timestamptz, interval, text, '
            'text, interval, text, jsonb, uuid)'),
        ('outbox_operator', 'cancel_timer_audited(text)'),
        ('outbox_relay', 'lock_timers()'),
        ('outbox_relay', 'fire_timer(text, uuid, text, timestamptz, timestamptz, text)')) g(r, f);
end
$$;

-- Logins whose privileges were granted by hand keep working: relays fire timers, and doctor reads them.
do $$
declare
    statement text;
begin
    for statement in
        select distinct 'grant select on {schema_in_text}.timer to ' || a.grantee::regrole
          from pg_class c, aclexplode(c.relacl) a
         where c.oid = '{schema_in_text}.message'::regclass and a.privilege_type = 'SELECT'
           and a.grantee not in (0, c.relowner)
        union
        select 'grant execute on function {schema_in_text}.lock_timers, {schema_in_text}.fire_timer to '
               || a.grantee::regrole
          from pg_proc p, aclexplode(p.proacl) a
         where p.pronamespace = '{schema_in_text}'::regnamespace and p.proname = 'settle'
           and a.grantee not in (0, p.proowner)
    loop
        execute statement;
    end loop;
end
$$;
