-- The functions that resend, discard and edit messages.

-- Asks a destination's leader to resend, discard or unblock messages, optionally at a limited rate
-- per second.
create function {schema}.leave_request(destination text, action text, seqs bigint[], rate integer) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
begin
    -- It would be another one's request once that has the name.
    perform from {schema}.destination d where d.name = leave_request.destination for no key update;
    if not found then
        perform {schema}.refuse(format('no destination is called %s', coalesce(destination, 'null')));
    end if;
    insert into {schema}.request (destination, action, seqs, rate)
    values (leave_request.destination, leave_request.action,
            array(select unnest(leave_request.seqs)), leave_request.rate);
    -- An earlier resend may be a slow one, and would send them after all.
    if action = 'discard' then
        perform {schema}.withdraw(leave_request.destination, leave_request.seqs);
    end if;
    perform {schema}.reload_destination(leave_request.destination);
end
$$;

-- Like a resend through leave_request, but only of those messages that are still unsent when the
-- leader reads it. Without seqs, it ends the backoff of the destination's targets.
create function {schema}.leave_retry(destination text, seqs bigint[], rate integer) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
begin
    perform from {schema}.destination d where d.name = leave_retry.destination for no key update;
    if not found then
        perform {schema}.refuse(format('no destination is called %s', coalesce(destination, 'null')));
    end if;
    insert into {schema}.request (destination, action, seqs, rate, unsent_only)
    values (leave_retry.destination, 'resend', array(select unnest(leave_retry.seqs)), leave_retry.rate, true);
    perform {schema}.reload_destination(leave_retry.destination);
end
$$;

-- Removes messages from the resend requests that the leader has not applied, and returns their
-- number. The rest of a request gets a new id. A leader that has read the old request detects that
-- when it settles.
create function {schema}.withdraw(wanted text, gone bigint[]) returns bigint
language sql volatile
set search_path = pg_catalog, pg_temp
as $$
    with touched as (
        update {schema}.request r set id = default, seqs = o.rest
          from (select a.id, cardinality(a.seqs) as named,
                       array(select s from unnest(a.seqs) s where s not in (select g from unnest(gone) g where g is not null)) as rest
                  from {schema}.request a
                 where a.destination = wanted and a.action = 'resend' and a.applied_at is null) o
         where r.id = o.id and r.applied_at is null and cardinality(o.rest) < o.named
        returning o.named - cardinality(o.rest) as messages)
    select coalesce(sum(messages), 0)::bigint from touched
$$;

-- Calls withdraw and audits the cancellation.
create function {schema}.take_back(wanted text, gone bigint[]) returns bigint
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
declare
    messages bigint;
begin
    perform from {schema}.destination d where d.name = wanted for no key update;
    messages := {schema}.withdraw(wanted, gone);
    if messages > 0 then
        perform {schema}.note_decision('cancel', wanted, messages);
    end if;
    return messages;
end
$$;

-- Cancels the resend requests that the leader has not applied, and returns their number of
-- messages.
create function {schema}.cancel_resends(wanted text) returns bigint
language sql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
    with gone as (
        delete from {schema}.request r
         where r.destination = wanted and r.action = 'resend' and r.applied_at is null
        returning cardinality(r.seqs) as messages)
    select coalesce(sum(messages), 0)::bigint from gone
$$;

-- The messages of a topic that no route covers, in these ranges of seqs. `offset 0` forces one
-- index scan for each range, instead of a scan of the whole message table.
create function {schema}.uncovered(wanted text, stretches int8multirange) returns table (seq bigint)
language sql volatile
set search_path = pg_catalog, pg_temp
as $$
    select m.seq from unnest(stretches) stretch
     cross join lateral (
           select l.seq, l.topic from {schema}.message l
            where l.seq >= lower(stretch) and l.seq < upper(stretch) and l.topic = wanted offset 0) m
     where not exists (select from {schema}.route r
                        where m.seq >= r.from_seq and (r.to_seq is null or m.seq <= r.to_seq)
                          and m.topic like r.like_pattern)
$$;

-- Makes destinations deliver the messages of a topic that no route covered, and returns their
-- number. The new routes cover the messages that a cursor has yet to reach, and the others get
-- resend requests.
--
-- There is no index on topics, so the message table is scanned while relays continue. Whatever they
-- pass meanwhile is above the highest cursor or was in its gaps. Only those ranges are scanned
-- again while the relays wait.
create function {schema}.resend_unrouted(wanted text, targets text[]) returns bigint
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
set standard_conforming_strings = on
as $$
declare
    request_seqs_max constant int := 1000;
    first_seq bigint;
    first_searched bigint;
    last_seq bigint;
    foremost record;
    missed bigint[];
begin
    perform {schema}.declare_turn();
    select u.first into first_seq from {schema}.unrouted u where u.topic = wanted;
    if first_seq is null then
        return 0;
    end if;
    select p.cursor, p.gaps into foremost from {schema}.progress p order by p.cursor desc limit 1;
    select s.last_value into last_seq from {schema}.message_seq s;
    missed := array(select seq from {schema}.uncovered(wanted, int8multirange(int8range(first_seq, last_seq, '[]'))));
    perform {schema}.declare_begin();
    -- A message that committed late may have come before the first one meanwhile.
    first_searched := first_seq;
    first_seq := least(first_seq, (select u.first from {schema}.unrouted u where u.topic = wanted));
    select s.last_value into last_seq from {schema}.message_seq s;
    missed := array(
        select unnest(missed)
        union
        select seq from {schema}.uncovered(wanted, foremost.gaps
            + int8multirange(int8range(first_seq, first_searched))
            + int8multirange(int8range(foremost.cursor, (select max(p.cursor) from {schema}.progress p), '(]')))
         where seq >= first_seq
         order by 1);
    insert into {schema}.route (destination, pattern, like_pattern, from_seq, to_seq)
    select target, wanted, replace(wanted, '_', '\_'), first_seq, last_seq from unnest(targets) target;
    insert into {schema}.request (destination, action, seqs)
    select target, 'resend', array_agg(n.seq order by n.seq)
      from unnest(targets) target, unnest(missed) with ordinality n(seq, place)
     group by target, (n.place - 1) / request_seqs_max order by (n.place - 1) / request_seqs_max;
    perform {schema}.note_decision('resend', target, 0) from unnest(targets) target;
    if coalesce(cardinality(targets), 0) = 0 then
        perform {schema}.note_decision('forget_unrouted', wanted, cardinality(missed));
    end if;
    delete from {schema}.unrouted where topic = wanted;
    update {schema}.destination set control_version = control_version + 1;
    return cardinality(missed);
end
$$;

-- Deletes the count of unrouted messages of a topic, and returns it.
create function {schema}.forget_unrouted(wanted text) returns bigint
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
declare
    forgotten bigint;
begin
    delete from {schema}.unrouted u where u.topic = wanted returning u.count into forgotten;
    if found then
        perform {schema}.note_decision('forget_unrouted', wanted, forgotten);
    end if;
    return forgotten;
end
$$;

-- An operator's replacement for a message's payload and headers, for one destination. The message
-- stays as it was committed, and other destinations get the original.
create table {schema}.edited (
    destination text        collate "C" not null
                references {schema}.destination (name) on update cascade on delete cascade,
    seq         bigint      not null,
    payload     bytea       not null,
    headers     jsonb       not null,
    edited_at   timestamptz not null default clock_timestamp(),
    edited_by   text        not null default session_user,
    constraint edited_pkey primary key (destination, seq)
);

-- Edits a dead, expired or retrying message. Returns whether it was one.
create function {schema}.edit_message(destination text, seq bigint, payload bytea, headers jsonb) returns boolean
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
#variable_conflict use_column
declare
    problem constant text := {schema}.message_problem('t', null, edit_message.payload, null, edit_message.headers,
                                                      null, null);
begin
    if problem is not null or edit_message.headers is null then
        perform {schema}.refuse(coalesce(problem, 'headers is null: give an object, which may be empty'));
    end if;
    perform from {schema}.delivery d
      where d.destination = edit_message.destination and d.seq = edit_message.seq
        and d.state in ('dead', 'expired', 'retrying')
        for no key update;
    if not found or exists (select from {schema}.request r
                              where r.destination = edit_message.destination and r.applied_at is null
                                and r.action = 'discard' and edit_message.seq = any (r.seqs)) then
        return false;
    end if;
    insert into {schema}.edited as e (destination, seq, payload, headers)
    values (edit_message.destination, edit_message.seq, edit_message.payload, edit_message.headers)
        on conflict on constraint edited_pkey do update
           set payload = excluded.payload, headers = excluded.headers, edited_at = excluded.edited_at,
               edited_by = excluded.edited_by;
    perform {schema}.note_decision('edit', edit_message.destination, 1);
    return true;
end
$$;
