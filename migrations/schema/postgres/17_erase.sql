-- Erasure of a subject's data (docs/guides/erase.md).
--
-- An erased message keeps its row and its xid, so gaps and snapshots are not affected. It expired in
-- 1970, so no relay sends it. Its headers are not strings, so no relay can publish it after a resend.

-- Returns the strings of a JSON array. Errors show no value, because it may be personal data.
create function {schema}.erase_texts(field text, list jsonb) returns text[]
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
    if jsonb_typeof(list) <> 'array'
       or jsonb_path_exists(list, 'strict $[*] ? (@.type() != "string" || @ == "")', silent => true)
    then
        perform {schema}.refuse(format('subjects: %s must be an array of strings that are not empty', field));
    end if;
    return array(select jsonb_array_elements_text(list));
end
$$;

-- Validates the subjects. The keys of the object `wanted` are the subjects, each after a letter for
-- its kind, so that a row is compared with any number of them by a binary search.
create function {schema}.erase_subjects(
    subjects jsonb, out wanted jsonb, out header_names text[], out patterns text[]
)
language plpgsql
set search_path = pg_catalog, pg_temp
set standard_conforming_strings = on
as $$
declare
    keys text[];
    ids text[];
    topics text[];
    wrong text;
begin
    if jsonb_typeof(subjects) is distinct from 'object' then
        perform {schema}.refuse('subjects must be a JSON object with keys, headers, ids or topics');
    elsif subjects - array['keys', 'headers', 'ids', 'topics'] <> '{}' then
        select min(f) into wrong from jsonb_object_keys(subjects - array['keys', 'headers', 'ids', 'topics']) f;
        perform {schema}.refuse(format('subjects: unknown field %s: use keys, headers, ids and topics', to_json(wrong)));
    elsif jsonb_typeof(subjects -> 'headers') <> 'object' or subjects -> 'headers' ? '' then
        perform {schema}.refuse('subjects: headers must be an object of names, each with an array of values');
    end if;
    keys := {schema}.erase_texts('keys', subjects -> 'keys');
    ids := {schema}.erase_texts('ids', subjects -> 'ids');
    topics := {schema}.erase_texts('topics', subjects -> 'topics');
    select i into wrong from unnest(ids) i
     where i collate "C" !~ '^[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}$' limit 1;
    if found then
        perform {schema}.refuse(format('subjects: id %s is not a UUID', to_json(left(wrong, 60))));
    end if;
    select t into wrong from unnest(topics) t where t collate "C" !~ '^[A-Za-z0-9._*-]{1,249}$' limit 1;
    if found then
        perform {schema}.refuse(format('subjects: topic pattern %s is invalid: allowed are A-Z a-z 0-9 . _ - *',
                                       to_json(left(wrong, 60))));
    end if;
    select jsonb_object_agg(s.subject, true) into wanted from (
        select 'k' || k from unnest(keys) k
        union all
        select 'b' || encode(convert_to(k, 'UTF8'), 'hex') from unnest(keys) k
        union all
        select 'i' || i::uuid from unnest(ids) i
        union all
        select 'h' || h.key || ' ' || v
          from jsonb_each(subjects -> 'headers') h,
               unnest({schema}.erase_texts('header ' || to_json(h.key), h.value)) v) s (subject);
    if wanted is null then
        perform {schema}.refuse('subjects: there is no subject: pass a key, a header value or an id');
    end if;
    header_names := array(select jsonb_object_keys(subjects -> 'headers'));
    patterns := array(select replace(replace(t, '_', '\_'), '*', '%') from unnest(topics) t);
end
$$;

-- Returns the envelope of a deferred message, or NULL if it is not JSON.
create function {schema}.erase_envelope(envelope bytea) returns jsonb
language plpgsql stable
set search_path = pg_catalog, pg_temp
as $$
begin
    return convert_from(envelope, 'UTF8')::jsonb;
exception when data_exception then
    return null;
end
$$;

-- Returns the rows of `places` that belong to the subjects, or have one of the ids `erased`. `number`
-- is a message's seq or a dead letter's id. `name` is a timer's or a consumer's.
create function {schema}.erase_find(
    places text[], wanted jsonb, header_names text[], patterns text[], erased uuid[]
) returns table (place text, id uuid, number bigint, name text)
language sql volatile
set search_path = pg_catalog, pg_temp
as $$
    with messages as not materialized (
        select * from (
            select seq, id, topic, key, headers, content_type, expires_at from {schema}.message
            union all
            select seq, id, topic, key, headers, content_type, expires_at from {schema}.kept) m
         where (content_type = 'application/x-outbox-erased' and expires_at = 'epoch') is not true)
    select r.place, r.id, r.number, r.name from (
        select 'message', m.id, m.seq, null, m.topic, 'k' || m.key, m.headers from messages m
        union all
        select 'message', m.id, m.seq, null, m.topic, null, e.headers
          from {schema}.edited e cross join lateral (select * from messages m where m.seq = e.seq limit 1) m
        union all
        select 'timer', t.id, null, t.name collate "C", t.topic, 'k' || t.key, t.headers from {schema}.timer t
        union all
        select 'prepared', p.id, null, null, p.topic, 'k' || p.key, p.headers from {schema}.prepared p
         where p.payload <> '' or p.state = 'prepared'
        union all
        select 'letter', d.message_id, d.id, d.consumer, d.topic, 'b' || encode(d.key, 'hex'), d.headers
          from {schema}.inbox_dead d
        union all
        select 'deferred', d.message_id, null, d.consumer, e.envelope ->> 'topic', 'b' || encode(d.key, 'hex'),
               e.envelope -> 'headers'
          from {schema}.inbox_deferred d, {schema}.erase_envelope(d.envelope) e (envelope)
         where not d.blocked) r (place, id, number, name, topic, key, headers)
     where r.place = any (places)
       and ((wanted ? r.key or wanted ? ('i' || r.id)
             or r.headers ?| header_names
                and exists (select from unnest(header_names) n where wanted ? ('h' || n || ' ' || (r.headers ->> n))))
            and (patterns = '{}' or r.topic like any (patterns)) is not false
            or erased <> '{}' and r.id in (select unnest(erased)))
$$;

-- Returns the destinations that have not been sent one of these messages, and have not discarded it.
-- The rules are those of outbox-postgres/src/sql/admin_committed.sql.
create function {schema}.erase_unsent(seqs bigint[]) returns table (destination text, seq bigint, topic text)
language sql volatile
set search_path = pg_catalog, pg_temp
as $$
    with progress as materialized (select * from {schema}.progress)
    select t.name, m.seq, m.topic
      from (select seq, xid, topic, key from {schema}.message where seq = any (seqs)
            union
            select seq, xid, topic, key from {schema}.kept where seq = any (seqs)) m
     cross join {schema}.destination t
      left join progress p on p.destination = t.name
      left join {schema}.delivery d on d.destination = t.name and d.seq = m.seq
      left join {schema}.parked_key k
             on k.destination = t.name and k.topic = m.topic and k.key = m.key and k.from_seq <= m.seq
     where coalesce(d.state <> 'discarded',
               (k.from_seq is not null or (m.seq <= p.cursor) is not true
                or p.gaps @> m.seq and pg_visible_in_snapshot(m.xid, p.snapshot) is not true
                   and (m.seq <= p.look_through and pg_visible_in_snapshot(m.xid, p.look)) is not true)
               and exists (select from {schema}.route r
                            where r.destination = t.name and m.seq >= r.from_seq
                              and (r.to_seq is null or m.seq <= r.to_seq) and m.topic like r.like_pattern))
$$;

-- Erases these messages, and discards them where they are unsent. Returns how many were unsent.
-- Settles wait from here until the transaction ends.
create function {schema}.erase_messages(seqs bigint[]) returns bigint
language plpgsql volatile
set search_path = pg_catalog, pg_temp
as $$
declare
    unsent bigint;
    markers {schema}.parked_key[];
begin
    perform {schema}.declare_begin();
    markers := array(
        select k from {schema}.parked_key k
         where (k.topic, k.key) in (select m.topic, m.key from {schema}.message m where m.seq = any (seqs)
                                    union all
                                    select m.topic, m.key from {schema}.kept m where m.seq = any (seqs)));
    -- A relay may hold the messages or their keys in memory. Without its lease, it can write none of
    -- that back, and reads the store again.
    with waiting as materialized (select * from {schema}.erase_unsent(seqs)),
    revoked as (
        update {schema}.lease l set owner = null, epoch = l.epoch + 1
         where l.destination in (
               select w.destination from waiting w
               union all
               select k.destination from unnest(markers) k
               union all
               select r.destination from {schema}.request r
                where r.applied_at is null
                  and exists (select from unnest(r.seqs) s where s in (select unnest(erase_messages.seqs))))),
    recorded as (
        insert into {schema}.delivery (destination, seq, topic, state, last_error)
        select w.destination, w.seq, w.topic, 'discarded', 'erased' from waiting w
            on conflict on constraint delivery_pkey do nothing)
    select count(distinct w.seq) into unsent from waiting w;
    update {schema}.delivery d
       set state = 'discarded', key = null, next_attempt = null, last_error = 'erased', blocks_key = false,
           updated_at = clock_timestamp()
      from {schema}.destination t
     where d.destination = t.name and d.seq = any (seqs)
       and (d.state, d.last_error) is distinct from ('discarded', 'erased');
    delete from {schema}.attempt a using {schema}.destination t where a.destination = t.name and a.seq = any (seqs);
    delete from {schema}.edited e where e.seq = any (seqs);
    update {schema}.message m
       set key = null, payload = '', headers = '{"outbox-erased": true}',
           content_type = 'application/x-outbox-erased', deliver_after = null, expires_at = 'epoch'
     where m.seq = any (seqs);
    update {schema}.kept m
       set key = null, payload = '', headers = '{"outbox-erased": true}',
           content_type = 'application/x-outbox-erased', deliver_after = null, expires_at = 'epoch'
     where m.seq = any (seqs);
    -- A marker stays while it stands for a message that is not erased.
    delete from {schema}.parked_key k using unnest(markers) o
     where (k.destination, k.topic, k.key) = (o.destination, o.topic, o.key)
       and not exists (select from {schema}.kept m
                        where m.seq >= k.from_seq and m.topic = k.topic and m.key = k.key offset 0)
       and not exists (select from {schema}.message m
                        where m.seq >= k.from_seq and m.topic = k.topic and m.key = k.key offset 0);
    return unsent;
end
$$;

-- Removes texts that may quote a subject, and that nothing connects with one: what outlived its
-- message, and the reports of relays that are gone.
create function {schema}.erase_leftovers() returns void
language plpgsql volatile
set search_path = pg_catalog, pg_temp
as $$
declare
    oldest constant bigint := coalesce((select min(m.seq) from {schema}.message m),
                                       (select s.last_value + 1 from {schema}.message_seq s));
    gone constant bigint[] := array(
        select o.seq from (select d.seq from {schema}.delivery d
                            where d.state in ('discarded', 'expired') and coalesce(d.key, d.last_error) is not null
                           union select a.seq from {schema}.attempt a
                           union select e.seq from {schema}.edited e) o
         where o.seq < oldest and not exists (select from {schema}.kept k where k.seq = o.seq)
           and not exists (select from {schema}.message m where m.seq = o.seq));
begin
    update {schema}.delivery d set key = null, last_error = null
     where d.seq in (select unnest(gone)) and d.state in ('discarded', 'expired');
    delete from {schema}.attempt a where a.seq in (select unnest(gone));
    delete from {schema}.edited e where e.seq in (select unnest(gone));
    update {schema}.relay r set report = '{}' where r.beat_at < clock_timestamp() - interval '2 minutes';
end
$$;

-- Erases the subjects' data, or only counts it. `subjects` is an object with the arrays keys, ids and
-- topics, and with headers: an object of names and arrays of values. Returns the counts.
--
-- The scan of the message table locks no row. Relays wait only from erase_messages on.
create function {schema}.erase(subjects jsonb, dry_run boolean default false) returns jsonb
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
    s constant record := {schema}.erase_subjects(subjects);
    seqs bigint[];
    ids uuid[];
    letters bigint[];
    consumers text[];
    held uuid[];
    failed_since timestamptz;
    unsent bigint := 0;
    timers bigint;
    timer_names text[];
    timer_ids uuid[];
    prepared uuid[];
    edits bigint;
    dead_letters bigint;
begin
    if dry_run is null then
        perform {schema}.refuse('dry_run is null: pass true or false');
    elsif not dry_run and current_setting('transaction_isolation') <> 'read committed' then
        raise exception using errcode = '25000',
            message = format('erase needs read committed, but this transaction is %s',
                             current_setting('transaction_isolation')),
            hint = 'Call it in a transaction of its own.';
    end if;

    -- Timers and prepared messages come first: one that becomes a message meanwhile is found below.
    select count(*) filter (where f.place = 'timer'), array_agg(f.name) filter (where f.place = 'timer'),
           array_agg(f.id) filter (where f.place = 'timer'), array_agg(f.id) filter (where f.place = 'prepared')
      into timers, timer_names, timer_ids, prepared
      from {schema}.erase_find('{timer,prepared}', s.wanted, s.header_names, s.patterns, '{}') f;
    if not dry_run then
        delete from {schema}.timer t using unnest(timer_names, timer_ids) f (name, id)
         where t.name = f.name collate "C" and t.id = f.id;
        perform from {schema}.prepared p where p.id = any (prepared) order by p.id for update;
    end if;

    select coalesce(array_agg(distinct f.number), '{}'), coalesce(array_agg(distinct f.id), '{}') into seqs, ids
      from {schema}.erase_find('{message}', s.wanted, s.header_names, s.patterns, '{}') f;
    prepared := array(select unnest(prepared) union select p.id from {schema}.prepared p where p.id = any (ids));
    select count(*) into edits from {schema}.edited e where e.seq = any (seqs);
    select count(*), array_agg(f.number) filter (where f.place = 'letter'), array_agg(f.name), array_agg(f.id)
      into dead_letters, letters, consumers, held
      from {schema}.erase_find('{letter,deferred}', s.wanted, s.header_names, s.patterns, ids) f;

    if dry_run then
        select count(distinct w.seq) into unsent from {schema}.erase_unsent(seqs) w;
    else
        update {schema}.prepared p
           set key = null, payload = '', headers = null, content_type = null, last_answer = null,
               state = case p.state when 'prepared' then 'rolled_back' else p.state end,
               decided_at = coalesce(p.decided_at, clock_timestamp())
         where p.id = any (prepared);

        -- An audit record does not name the messages of a repair, so any later one may quote these.
        failed_since := least(
            (select min(d.dead_at) from {schema}.inbox_dead d where d.id = any (letters)),
            (select min(m.created_at)
               from (select seq, id, created_at from {schema}.message where seq = any (seqs)
                     union all
                     select seq, id, created_at from {schema}.kept where seq = any (seqs)) m
              where m.seq in (select a.seq from {schema}.attempt a
                              union all select e.seq from {schema}.edited e
                              union all select d.seq from {schema}.delivery d where d.last_error is not null)
                 or m.id in (select f.message_id from {schema}.inbox_final f)));
        update {schema}.audit a set detail = null where a.detail is not null and a.at >= failed_since;

        -- inbox_final keeps the broker's copy of a deferred message from being applied.
        with dropped as (
            delete from {schema}.inbox_deferred d using unnest(consumers, held) f (consumer, id)
             where d.consumer = f.consumer collate "C" and d.message_id = f.id
            returning d.consumer, d.message_id, d.copy)
        insert into {schema}.inbox_final select * from dropped on conflict do nothing;
        delete from {schema}.inbox_dead d where d.id = any (letters);

        perform {schema}.erase_leftovers();
        if seqs <> '{}' then
            unsent := {schema}.erase_messages(seqs);
        end if;
        perform {schema}.note_decision('erase',
            format('unsent %s, timers %s, prepared %s, edits %s, dead letters %s',
                   unsent, timers, cardinality(prepared), edits, dead_letters), cardinality(seqs));
    end if;
    return jsonb_build_object('messages', cardinality(seqs), 'unsent', unsent, 'timers', timers,
                              'prepared', cardinality(prepared), 'edits', edits, 'dead_letters', dead_letters);
end
$$;
