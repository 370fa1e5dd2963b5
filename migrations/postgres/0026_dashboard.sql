-- What the dashboard shows: each attempt's error, 72 hours of history, and its users in the audit
-- log. No table that a business transaction uses is locked.

-- Failed attempts, for the timeline of a message. They outlive its delivery record, and are kept
-- for the retention. Each resend of a dead message has a new redelivery number.
create table {schema}.attempt (
    destination text        collate "C" not null
                references {schema}.destination (name) on update cascade on delete cascade,
    seq         bigint      not null,
    redelivery  integer     not null,
    number      integer     not null,
    failed_at   timestamptz not null default clock_timestamp(),
    error       text        not null,
    constraint attempt_pkey primary key (destination, seq, redelivery, number)
);
create index attempt_failed_at_idx on {schema}.attempt (failed_at);

-- Rates and backlogs, one sample a minute. operations/src/history.rs defines the JSON.
create table {schema}.sample (
    minute  timestamptz not null constraint sample_pkey primary key,
    figures jsonb       not null
);

-- Stores the first sample of a minute, and deletes those that are more than 72 hours old. Samples
-- from the future are ignored, so the table has at most about 4,320 rows.
create function {schema}.add_sample(taken_at timestamptz, figures jsonb) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    if octet_length(figures::text) > 262144 then
        perform {schema}.refuse('a sample is larger than 256 KiB, the limit');
    end if;
    if taken_at < now() + interval '1 hour' then
        insert into {schema}.sample (minute, figures)
        values (date_trunc('minute', taken_at), add_sample.figures)
        on conflict on constraint sample_pkey do nothing;
    end if;
    delete from {schema}.sample s where s.minute < now() - interval '72 hours';
end
$$;

alter table {schema}.audit
    add column actor text default left(nullif(current_setting('outbox.actor', true), ''), 256);

-- Audits an action on a consumer's dead letters, which may be in another database.
create function {schema}.audit_letters(action text, consumer text, letters bigint) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    if (action in ('redrive', 'edit_letters', 'forget') and letters >= 0) is not true then
        perform {schema}.refuse('action must be redrive, edit_letters or forget, and letters must not be negative');
    end if;
    perform {schema}.note_decision(action, left(consumer, 256), letters);
end
$$;

create or replace function {schema}.settle(
    destination text, epoch bigint, route_version bigint, incarnation text, cursor bigint, high_water bigint,
    snapshot text, gaps text, gaps_age float8,
    removed bigint[],
    seqs bigint[], topics text[], keys text[], states text[], attempts integer[],
    next_attempts timestamptz[], errors text[], redeliveries integer[], blocks boolean[],
    marker_topics text[], marker_keys text[], marker_seqs bigint[],
    requests bigint[],
    unrouted_topics text[], unrouted_counts bigint[], unrouted_firsts bigint[], unrouted_lasts bigint[],
    instance text, look text, look_through bigint
) returns text
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
#variable_conflict use_column
declare
    settled bigint;
    last_seq bigint;
    active smallint;
begin
    perform from {schema}.lease l
      where l.destination = settle.destination and l.epoch = settle.epoch
        and l.route_version = settle.route_version and l.owner = settle.instance and coalesce(l.login, session_user) = session_user
        for no key update;
    if not found then
        return null;
    end if;
    -- An operator may have taken back what the relay is about to do.
    if requests <> '{}' and cardinality(requests) <> (
        select count(*) from (select from {schema}.request r where r.id = any (settle.requests)
                                 for no key update) still_asked)
    then
        return null;
    end if;
    select (select p.cursor from {schema}.progress p where p.destination = settle.destination),
           case when s.is_called then s.last_value else 0 end, r.active
      into settled, last_seq, active
      from {schema}.message_seq s, {schema}.rotation r;
    if settle.cursor < settled or settle.cursor > settle.high_water or settle.high_water > last_seq then
        raise exception using errcode = '22023', message = format(
            'destination %s stands at %s and the log ends at %s: it cannot be settled up to %s, nor handed out up to %s',
            settle.destination, settled, last_seq, settle.cursor, settle.high_water);
    end if;
    if active = 0 then
        insert into {schema}.progress_0 (destination, incarnation, epoch, cursor, high_water, snapshot, gaps, gaps_since,
                                         look, look_through)
        values (settle.destination, settle.incarnation, settle.epoch, settle.cursor, settle.high_water,
                settle.snapshot::pg_snapshot, settle.gaps::int8multirange,
                clock_timestamp() - settle.gaps_age * interval '1 second',
                settle.look::pg_snapshot, settle.look_through);
    else
        insert into {schema}.progress_1 (destination, incarnation, epoch, cursor, high_water, snapshot, gaps, gaps_since,
                                         look, look_through)
        values (settle.destination, settle.incarnation, settle.epoch, settle.cursor, settle.high_water,
                settle.snapshot::pg_snapshot, settle.gaps::int8multirange,
                clock_timestamp() - settle.gaps_age * interval '1 second',
                settle.look::pg_snapshot, settle.look_through);
    end if;
    if removed <> '{}' then
        insert into {schema}.sent_late (destination, seqs)
        values (settle.destination, settle.removed);
        delete from {schema}.delivery d where d.destination = settle.destination and d.seq = any (settle.removed);
    end if;
    if seqs <> '{}' then
        insert into {schema}.delivery as d (destination, seq, topic, key, state, attempts, next_attempt,
                                            last_error, redelivery, blocks_key)
        select settle.destination, n.*
          from unnest(settle.seqs, settle.topics, settle.keys, settle.states, settle.attempts,
                      settle.next_attempts, settle.errors, settle.redeliveries, settle.blocks) n
            on conflict on constraint delivery_pkey do update
               set topic = excluded.topic, key = excluded.key, state = excluded.state,
                   attempts = excluded.attempts, next_attempt = excluded.next_attempt,
                   last_error = excluded.last_error, redelivery = excluded.redelivery,
                   blocks_key = excluded.blocks_key, updated_at = clock_timestamp();
        if 0 < any (settle.attempts) then
            -- A message with unlimited retries must not fill the table.
            insert into {schema}.attempt (destination, seq, redelivery, number, error)
            select settle.destination, n.seq, n.redelivery, n.number, left(n.error, 1000)
              from unnest(settle.seqs, settle.states, settle.attempts, settle.errors, settle.redeliveries)
                   n(seq, state, number, error, redelivery)
             where n.number > 0 and n.error is not null
               and (n.state = 'dead' or n.state = 'retrying' and n.number <= 25)
            on conflict on constraint attempt_pkey do nothing;
        end if;
    end if;
    if marker_topics <> '{}' then
        delete from {schema}.parked_key k
         using unnest(settle.marker_topics, settle.marker_keys, settle.marker_seqs) n(topic, key, from_seq)
         where k.destination = settle.destination and k.topic = n.topic and k.key = n.key and n.from_seq is null;
        insert into {schema}.parked_key as k (destination, topic, key, from_seq)
        select settle.destination, n.topic, n.key, n.from_seq
          from unnest(settle.marker_topics, settle.marker_keys, settle.marker_seqs) n(topic, key, from_seq)
         where n.from_seq is not null
            on conflict on constraint parked_key_pkey do update set from_seq = excluded.from_seq;
    end if;
    if requests <> '{}' then
        update {schema}.request r set applied_at = clock_timestamp()
         where r.destination = settle.destination and r.id = any (settle.requests) and r.applied_at is null;
    end if;
    if unrouted_topics <> '{}' then
        insert into {schema}.unrouted as u (topic, count, first, last)
        select n.* from unnest(settle.unrouted_topics, settle.unrouted_counts, settle.unrouted_firsts,
                               settle.unrouted_lasts) n
            on conflict on constraint unrouted_pkey do update
               set count = least(u.count::numeric + excluded.count, 1000000000000000)::bigint, first = least(u.first, excluded.first),
                   last = greatest(u.last, excluded.last);
    end if;
    return pg_current_xact_id()::text;
end
$$;

create or replace function {schema}.maintain_sweep(retention interval) returns bigint
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '50ms'
set row_security = off
as $$
declare
    removed bigint;
    total bigint := 0;
    oldest bigint;
begin
    retention := {schema}.maintain_retention(retention);
    if not {schema}.maintain_begin() then
        return 0;
    end if;
    delete from {schema}.relay r
     where r.beat_at < clock_timestamp() - interval '1 hour'
       and not exists (select from {schema}.lease l where l.owner = r.instance);
    get diagnostics removed = row_count;
    total := total + removed;
    delete from {schema}.request r where r.applied_at < clock_timestamp() - retention;
    get diagnostics removed = row_count;
    total := total + removed;
    select coalesce((select m.seq from {schema}.message m order by m.seq limit 1), s.last_value + 1)
      into oldest from {schema}.message_seq s;
    delete from {schema}.delivery d
     where d.seq < oldest
       and (d.state = 'discarded'
            or d.state = 'expired' and d.updated_at < clock_timestamp() - retention);
    get diagnostics removed = row_count;
    total := total + removed;
    delete from {schema}.progress_history h
     where h.settled_at < clock_timestamp() - retention;
    delete from {schema}.sent_late s where s.sent_at < clock_timestamp() - retention;
    delete from {schema}.attempt a where a.failed_at < clock_timestamp() - retention;
    delete from {schema}.audit a where a.at < clock_timestamp() - greatest(retention, interval '90 days');
    delete from {schema}.edited e
     where e.seq < oldest and not exists (select from {schema}.delivery d
                                           where d.destination = e.destination and d.seq = e.seq);
    delete from {schema}.prepared p
     where p.state <> 'prepared' and p.decided_at < clock_timestamp() - interval '3 days';
    delete from {schema}.kept k where k.seq not in (select w.seq from {schema}.wanted_seqs() w);
    get diagnostics removed = row_count;
    return total + removed;
end
$$;

create or replace function {schema}.schema_version() returns bigint
language sql immutable
set search_path = pg_catalog, pg_temp
as $$
    select 26::bigint
$$;

do $$
begin
    execute 'revoke all on function {schema_in_text}.add_sample(timestamptz, jsonb), '
        '{schema_in_text}.audit_letters(text, text, bigint) from public';
    perform {schema}.grant_if(r, g)
       from unnest(array['outbox_operator', 'outbox_reader', 'outbox_relay']) r,
            unnest(array['select on {schema_in_text}.attempt, {schema_in_text}.sample']) g;
    perform {schema}.grant_if(r, 'execute on function {schema_in_text}.add_sample(timestamptz, jsonb)')
       from unnest(array['outbox_operator', 'outbox_relay']) r;
    perform {schema}.grant_if('outbox_operator',
        'execute on function {schema_in_text}.audit_letters(text, text, bigint)');
    perform {schema}.own_all();
end
$$;
