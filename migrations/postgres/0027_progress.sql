-- settle and begin_progress read the progress of one destination, and no longer that of all. The
-- view progress stays as it is, because replacing it would wait for its readers and block relays.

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
    -- The view progress would read the rows of every destination.
    select (select p.cursor from (
                (select a.id, a.cursor from {schema}.progress_0 a
                  where a.destination = settle.destination order by a.id desc limit 1)
                union all
                (select b.id, b.cursor from {schema}.progress_1 b
                  where b.destination = settle.destination order by b.id desc limit 1)) p
             order by p.id desc limit 1),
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

create or replace function {schema}.begin_progress(destination text, incarnation text, cursor bigint) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
#variable_conflict use_column
declare
    last_seq constant bigint := (select case when s.is_called then s.last_value else s.last_value - 1 end
                                   from {schema}.message_seq s);
begin
    -- Nobody else gives the destination a cursor, or another name, meanwhile.
    perform {schema}.declare_begin();
    perform {schema}.note_decision('declare', begin_progress.destination, 0);
    if exists (select from {schema}.progress_0 a where a.destination = begin_progress.destination)
       or exists (select from {schema}.progress_1 b where b.destination = begin_progress.destination)
    then
        raise exception using errcode = '22023',
            message = format('destination %s has a cursor, and only its relay moves it', begin_progress.destination);
    elsif begin_progress.cursor not between 0 and last_seq then
        raise exception using errcode = '22023',
            message = format('destination %s cannot begin at %s: the log ends at %s', begin_progress.destination,
                             begin_progress.cursor, last_seq);
    end if;
    insert into {schema}.progress_0 (destination, incarnation, epoch, cursor, high_water)
    values (begin_progress.destination, begin_progress.incarnation, 0, begin_progress.cursor,
            begin_progress.cursor);
end
$$;

create or replace function {schema}.schema_version() returns bigint
language sql immutable
set search_path = pg_catalog, pg_temp
as $$
    select 27::bigint
$$;
