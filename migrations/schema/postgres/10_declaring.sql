-- The functions that declare, pause, rename, remove and adopt destinations.

-- Serializes changes of destinations, until the end of the transaction. Relays continue meanwhile.
create function {schema}.declare_turn() returns void
language plpgsql volatile
set search_path = pg_catalog, pg_temp
as $$
begin
    if current_setting('transaction_isolation') <> 'read committed' then
        raise exception using errcode = '25000',
            message = format('destinations are changed in read committed, this transaction is %s',
                             current_setting('transaction_isolation'));
    end if;
    perform from {schema}.turn t where t.name = 'declare' for update;
    if not found then
        lock table {schema}.turn in exclusive mode;
    end if;
end
$$;

-- Calls declare_turn and locks every lease row against settles, so that no cursor passes the next
-- seq that is read under the old routes. Every destination waits from here to the commit.
create function {schema}.declare_begin() returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    perform {schema}.declare_turn();
    -- Whoever asks something for one may take long. He is waited for before any lease is held.
    perform from {schema}.destination d order by d.name for no key update;
    perform from {schema}.lease l order by l.destination for update;
end
$$;

-- Returns the current declarations of these destinations. It waits only for a transaction that
-- removes or renames one of them.
create function {schema}.declared_now(names text[]) returns setof jsonb
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    return query select d.config from {schema}.destination d where d.name = any(names) order by d.name for key share;
end
$$;

-- Blocks claims of a destination's lease, and operators' requests for it. Returns the live relay
-- that leads it.
create function {schema}.hold_destination(wanted text) returns text
language plpgsql volatile
set search_path = pg_catalog, pg_temp
as $$
begin
    perform {schema}.declare_turn();
    perform from {schema}.lease l where l.destination = wanted for update;
    perform from {schema}.destination d where d.name = wanted for update;
    return {schema}.led_by(wanted);
end
$$;

-- Adds a destination. What an earlier destination of that name has sent must not count as sent by
-- this one.
create function {schema}.add_destination(name text, config jsonb, paused boolean) returns void
language sql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
    insert into {schema}.destination (name, config, paused, publisher)
    values (add_destination.name, add_destination.config, add_destination.paused,
            add_destination.name || coalesce((select '.' || left(gen_random_uuid()::text, 8)
                                                from {schema}.removed r where r.name = add_destination.name), ''));
    insert into {schema}.lease (destination) values (add_destination.name) on conflict do nothing
$$;

-- Changes a declared destination. Its leader reloads when it sees the new control_version.
create function {schema}.change_destination(name text, config jsonb, paused boolean) returns void
language sql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
    update {schema}.destination d
       set config = change_destination.config, paused = change_destination.paused, control_version = d.control_version + 1
     where d.name = change_destination.name
$$;

-- Makes the sessions of one destination, or of all, reload the operators' decisions. A call for one
-- destination waits until earlier callers have committed.
create function {schema}.reload_destination(name text) returns void
language sql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
    update {schema}.destination d set control_version = d.control_version + 1
     where reload_destination.name is null or d.name = reload_destination.name
$$;

-- Pauses or resumes a destination.
create function {schema}.pause_destination(wanted text, pauses boolean) returns void
language sql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
    update {schema}.destination set paused = pauses, control_version = control_version + 1
     where name = wanted and paused <> pauses
$$;

-- Removes a destination. If a live relay leads it, returns that relay and changes nothing. Other
-- destinations keep delivering while its rows are deleted.
create function {schema}.remove_destination(gone text) returns text
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
declare
    leader constant text := {schema}.hold_destination(gone);
begin
    if leader is not null then
        return leader;
    end if;
    delete from {schema}.delivery where destination = gone;
    delete from {schema}.parked_key where destination = gone;
    delete from {schema}.request where destination = gone;
    delete from {schema}.edited where destination = gone;
    delete from {schema}.sent_late where destination = gone;
    delete from {schema}.progress_history where destination = gone;
    -- With its routes.
    perform {schema}.declare_begin();
    insert into {schema}.removed as r (name, epoch)
    select l.destination, l.epoch from {schema}.lease l where l.destination = gone
        on conflict on constraint removed_pkey do update set epoch = greatest(r.epoch, excluded.epoch);
    delete from {schema}.session where destination = gone;
    delete from {schema}.destination where name = gone;
    delete from {schema}.progress_0 where destination = gone;
    delete from {schema}.progress_1 where destination = gone;
    update {schema}.destination set control_version = control_version + 1;
    return null;
end
$$;

-- Renames a destination. If a live relay leads it, returns that relay and changes nothing:
-- unsettled messages would be sent again under the new name.
create function {schema}.rename_destination(old_name text, new_name text) returns text
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
declare
    leader constant text := {schema}.hold_destination(old_name);
begin
    -- It would have lost its progress, and begun wherever whoever asked for it says.
    if old_name = new_name then
        raise exception using errcode = '22023', message = format('destination %s has this name already', old_name);
    end if;
    if leader is not null then
        return leader;
    end if;
    update {schema}.delivery set destination = new_name where destination = old_name;
    update {schema}.parked_key set destination = new_name where destination = old_name;
    update {schema}.request set destination = new_name where destination = old_name;
    insert into {schema}.progress_0 (destination, incarnation, epoch, cursor, high_water, settled_at,
                                     snapshot, gaps, gaps_since, look, look_through)
    select new_name, p.incarnation, p.epoch, p.cursor, p.high_water, p.settled_at, p.snapshot, p.gaps, p.gaps_since,
           p.look, p.look_through
      from {schema}.progress p where p.destination = old_name;
    update {schema}.destination
       set name = new_name, config = jsonb_set(config, '{name}', to_jsonb(new_name)),
           former = array_remove(former, new_name) || old_name, control_version = control_version + 1
     where name = old_name;
    delete from {schema}.session where destination = old_name;
    delete from {schema}.progress_0 where destination = old_name;
    delete from {schema}.progress_1 where destination = old_name;
    update {schema}.destination set control_version = control_version + 1 where name <> new_name;
    return null;
end
$$;

-- Routes a pattern to a destination, from a seq on.
create function {schema}.open_route(destination text, pattern text, from_seq bigint) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
set standard_conforming_strings = on
as $$
declare
    last_seq constant bigint := (select s.last_value from {schema}.message_seq s);
begin
    if (octet_length(pattern) between 1 and 249) is not true then
        perform {schema}.refuse(format('pattern is %s bytes long, the limits are 1 and 249',
            coalesce(octet_length(pattern)::text, 'null, not 1 to 249')));
    elsif (from_seq between 1 and last_seq + 1) is not true then
        perform {schema}.refuse(format('from_seq is %s, the log goes from 1 to %s', coalesce(from_seq::text, 'null'), last_seq));
    end if;
    insert into {schema}.route (destination, pattern, like_pattern, from_seq)
    values (open_route.destination, open_route.pattern,
            replace(replace(open_route.pattern, '_', '\_'), '*', '%'), open_route.from_seq);
    perform {schema}.note_decision('declare', open_route.destination, 0);
end
$$;

-- Makes a destination deliver the messages of a pattern that it has not covered, from a seq on, and
-- returns their number. A route covers those that its leader has yet to read. The others get
-- delivery records, behind which later messages of their keys wait.
create function {schema}.catch_up(wanted text, topics text, first_seq bigint) returns bigint
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
set standard_conforming_strings = on
as $$
declare
    topics_like constant text := replace(replace(topics, '_', '\_'), '*', '%');
    last_seq bigint;
    keeps_order boolean;
    messages bigint;
begin
    perform {schema}.declare_begin();
    select s.last_value into last_seq from {schema}.message_seq s;
    select d.config ->> 'order' = 'key' into strict keeps_order from {schema}.destination d where d.name = wanted;
    with skipped as (
        select m.seq, m.xid, m.topic, m.key, m.deliver_after,
               keeps_order and m.key is not null and (m.deliver_after > now()) is not true as parks
          from {schema}.message m
         where m.seq between first_seq and last_seq and m.topic like topics_like
           and not exists (select from {schema}.route r
                            where r.destination = wanted and m.seq >= r.from_seq
                              and (r.to_seq is null or m.seq <= r.to_seq) and m.topic like r.like_pattern)),
    recorded as (
        insert into {schema}.delivery (destination, seq, topic, key, state, next_attempt)
        select wanted, m.seq, m.topic, m.key, case when m.parks then 'parked' else 'scheduled' end,
               case when not m.parks then greatest(m.deliver_after, now()) end
          from skipped m join {schema}.progress p on p.destination = wanted
         where m.seq <= p.cursor
           and (not p.gaps @> m.seq or pg_visible_in_snapshot(m.xid, p.snapshot)
                or m.seq <= p.look_through and pg_visible_in_snapshot(m.xid, p.look))
            on conflict on constraint delivery_pkey do nothing)
    select count(*) into messages from skipped;
    if first_seq <= last_seq then
        insert into {schema}.route (destination, pattern, like_pattern, from_seq, to_seq)
        values (wanted, topics, topics_like, first_seq, last_seq);
    end if;
    delete from {schema}.unrouted u where u.topic like topics_like and u.first >= first_seq;
    if messages > 0 then
        perform {schema}.note_decision('resend', wanted, messages);
    end if;
    perform {schema}.reload_destination(null);
    return messages;
end
$$;

-- Ends a route after the last enqueued message, so that every earlier message is still delivered.
create function {schema}.close_route(destination text, pattern text) returns void
language sql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
    select {schema}.note_decision('declare', d.name, 0)
      from {schema}.destination d where d.name = close_route.destination;
    update {schema}.route r
       set to_seq = (select case when s.is_called then s.last_value else s.last_value - 1 end
                       from {schema}.message_seq s)
     where r.destination = close_route.destination and r.pattern = close_route.pattern and r.to_seq is null
$$;

-- The first progress of a destination that has none: a new one, or one whose progress was lost.
create function {schema}.begin_progress(destination text, incarnation text, cursor bigint) returns void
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

-- Copies a destination's newest progress into a new history, and clears its lease, whose owner led
-- the other store. The xids of another cluster are meaningless here. So unless the cluster is the
-- same, the snapshot is dropped, and the seqs that it showed as settled leave the gaps. Missing
-- seqs stay in the gaps: only the caller states which cluster this is, and a writer may be about to
-- commit them. Otherwise the next relay closes those gaps.
create function {schema}.adopt_progress(destination text, incarnation text, same_cluster boolean) returns void
language sql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
    insert into {schema}.progress_0
           (destination, incarnation, epoch, cursor, high_water, snapshot, gaps, gaps_since, look, look_through)
    select p.destination, adopt_progress.incarnation, p.epoch, p.cursor, p.high_water,
           case when same_cluster then p.snapshot end,
           case when same_cluster then p.gaps else p.gaps - coalesce((
               select range_agg(int8range(m.seq, m.seq, '[]'))
                 from unnest(p.gaps) gap
                 join {schema}.message m on m.seq >= lower(gap) and m.seq < upper(gap)
                where pg_visible_in_snapshot(m.xid, p.snapshot)
                   or m.seq <= p.look_through and pg_visible_in_snapshot(m.xid, p.look)), '{}') end,
           p.gaps_since,
           case when same_cluster then p.look end, case when same_cluster then p.look_through end
      from {schema}.progress p where p.destination = adopt_progress.destination;
    select {schema}.note_decision('adopt', adopt_progress.destination, 0);
    update {schema}.destination d set log = null where d.name = adopt_progress.destination;
    update {schema}.lease l set owner = null where l.destination = adopt_progress.destination;
$$;

-- Makes this store the authoritative one, and sets the history that identifies its messages to
-- brokers.
create function {schema}.adopt_identity(history uuid, system bigint, database bigint, relation bigint, timeline integer,
                                        started_at timestamptz, places text[]) returns void
language sql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
    select {schema}.note_decision('adopt', 'the store', 0);
    insert into {schema}.identity (history, system, database, relation, timeline, started_at, places)
    values (adopt_identity.history, adopt_identity.system, adopt_identity.database, adopt_identity.relation,
            adopt_identity.timeline, adopt_identity.started_at, adopt_identity.places)
        on conflict (one) do update
           set history = excluded.history, system = excluded.system, database = excluded.database,
               relation = excluded.relation, timeline = excluded.timeline,
               started_at = excluded.started_at, places = excluded.places
$$;
