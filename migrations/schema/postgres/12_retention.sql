-- Which messages must be kept, and the functions that delete the others (docs/operations/retention.md).

-- How long messages stay once every destination is past them. A relay asks for a retention of its
-- own; the store keeps them for at least what an operator has said here, so that nobody else can
-- have them removed sooner.
create table {schema}.keeping (
    one       boolean  not null default true constraint keeping_pkey primary key check (one),
    retention interval not null default interval '7 days' check (extract(epoch from retention) >= 0),
    -- The parts of an interval could cancel each other out.
    constraint keeping_retention_plain check (
        least(extract(year from retention), extract(month from retention),
              extract(day from retention), extract(hour from retention),
              extract(minute from retention), extract(second from retention)) >= 0
        and retention <= interval '1000 years')
);
insert into {schema}.keeping default values;

-- The retention that counts when `asked` is asked for, in seconds. Every function that removes by
-- age calls it first. An interval has months and days as well: they count as
-- 30 days and 24 hours when two are compared, and are the calendar's when one is subtracted, so
-- that one that seemed to be long removed what is new.
create function {schema}.maintain_retention(asked interval) returns interval
language plpgsql stable
set search_path = pg_catalog, pg_temp
as $$
declare
    seconds constant numeric := extract(epoch from asked);
begin
    if (seconds >= 0) is not true then
        raise exception using errcode = '22023',
            message = format('retention is %s: give an interval of at least 0', coalesce(asked::text, 'null'));
    end if;
    return make_interval(secs => greatest(seconds, coalesce(
        (select extract(epoch from k.retention) from {schema}.keeping k), 7 * 86400))::float8);
end
$$;

-- How much longer than the retention a message may stay: what it takes until its partition takes no
-- more.
create function {schema}.retention_margin(retention interval) returns interval
language sql immutable
set search_path = pg_catalog, pg_temp
as $$
    select greatest(retention / 8, interval '1 hour')
$$;

-- The lowest seq that some destination may still read from the log itself: everything above its
-- cursor, its open gaps, and the followers of its markers. What has a delivery row does not count,
-- for that is copied aside. 0, so that nothing goes, while a destination never started or none is
-- declared.
create function {schema}.retention_floor() returns bigint
language sql stable
set search_path = pg_catalog, pg_temp
as $$
    select coalesce(min(least(coalesce(p.cursor + 1, 0), lower(p.gaps), k.from_seq)), 0)
      from {schema}.destination d
      left join {schema}.progress p on p.destination = d.name
      left join lateral (select min(parked_key.from_seq) as from_seq from {schema}.parked_key
                          where parked_key.destination = d.name) k on true
$$;

-- Seqs whose message must outlive its partition: somebody has a delivery row for it and may still
-- need it, or asked for it.
create function {schema}.wanted_seqs() returns table (seq bigint)
language sql stable
set search_path = pg_catalog, pg_temp
as $$
    select d.seq from {schema}.delivery d where d.state <> 'discarded'
    union
    select unnest(r.seqs) from {schema}.request r where r.applied_at is null
$$;

-- Whether a partition holds rows, all of them below the floor and older than the retention.
create function {schema}.may_empty(partition text, retention interval) returns boolean
language plpgsql volatile
set search_path = pg_catalog, pg_temp
as $$
declare
    newest record;
begin
    execute format('select seq, created_at from %I.%I order by seq desc limit 1',
                   {schema_literal}, partition) into newest;
    return newest.seq is not null
       and newest.seq < {schema}.retention_floor()
       and newest.created_at < clock_timestamp() - retention;
end
$$;

-- Empties the oldest partition that is older than the retention and that nobody reads any more,
-- copying aside what must outlive it; answers NULLs when there is none.
--
-- The lock on that one partition comes first: a transaction that inserted there and is still open
-- holds it too, so a message is never removed before it could be seen. One that has a seq of it and
-- has not inserted yet waits for the lock, and its message comes into the empty partition.
create function {schema}.maintain_empty(retention interval, out partition text, out kept bigint)
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '50ms'
set row_security = off
as $$
declare
    candidate record;
begin
    retention := {schema}.maintain_retention(retention);
    if not {schema}.maintain_begin() then
        return;
    end if;
    kept := 0;
    -- Only those that the sequence has left: what is emptied must not make writers wait.
    for candidate in
        select p.name from {schema}.partitions() p
         where not p.detaching
           and (p.is_default or p.hi <= (select s.last_value + 1 from {schema}.message_seq s))
         order by p.lo nulls last
    loop
        continue when not {schema}.may_empty(candidate.name, retention);
        execute format('lock table %I.%I in access exclusive mode', {schema_literal}, candidate.name);
        continue when not {schema}.may_empty(candidate.name, retention);
        execute format('insert into {schema_in_text}.kept
                            (xid, seq, id, topic, key, payload, content_type, headers, created_at,
                             deliver_after, expires_at)
                        select xid, seq, id, topic, key, payload, content_type, headers, created_at,
                               deliver_after, expires_at
                          from %I.%I
                         where seq in (select w.seq from {schema_in_text}.wanted_seqs() w)
                            on conflict on constraint kept_pkey do nothing',
                       {schema_literal}, candidate.name);
        get diagnostics kept = row_count;
        execute format('truncate table %I.%I', {schema_literal}, candidate.name);
        partition := candidate.name;
        return;
    end loop;
end
$$;

-- Removes what nobody needs any more: relays silent for an hour that lead nothing; requests that
-- were applied longer ago than the retention; rows of messages that were discarded, or expired
-- longer ago than that, once their message has left the log (until then they say what became of
-- it); and kept messages that no delivery row or open request needs.
create function {schema}.maintain_sweep(retention interval) returns bigint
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
