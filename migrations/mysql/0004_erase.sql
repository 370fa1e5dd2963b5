
-- Erasure of a subject's data (docs/guides/erase.md).
--
-- An erased message keeps its row, its number and its creation time, so the sequencer's invariant
-- holds. It expired in 1970, so no relay sends it. Its headers are not strings, so no relay can
-- publish it after a resend.

delimiter $$

-- Returns the strings of a JSON array as a list of hexadecimal literals, or null if it has none.
-- Errors show no value, because it may be personal data.
create procedure if not exists outbox_erase_list(
    field longblob, list longtext character set utf8mb4, out literals longtext character set ascii)
begin
    declare wrong, expected bigint;
    select count(if(json_type(j.item) = 'STRING' and length(json_unquote(j.item)) > 0, null, 1)),
           group_concat('x''', hex(json_unquote(j.item)), ''''),
           sum(2 * length(json_unquote(j.item)) + 4) - 1
      into wrong, literals, expected
      from json_table(list, '$[*]' columns (item json path '$')) j;
    if json_type(list) <> 'ARRAY' or wrong > 0 then
        call outbox_reject(concat('subjects: ', field, ' must be an array of strings that are not empty'));
    elseif not length(literals) <=> expected then
        call outbox_reject('subjects: too many for max_allowed_packet. Hint: erase fewer at a time');
    end if;
end$$

-- Validates the subjects, and returns the condition for a row that belongs to them. It has the
-- placeholders <id>, <topic>, <key> and <headers>. Values appear in it only as hexadecimal literals.
create procedure if not exists outbox_erase_condition(
    p_subjects longblob, out matching longtext character set ascii)
begin
    declare doc, headers, header_names, name, wrong longtext character set utf8mb4 collate utf8mb4_bin;
    declare literals, path longtext character set ascii;
    declare i int default 0;
    call outbox_check_text('subjects', p_subjects, 1073741824);
    set doc = convert(p_subjects using utf8mb4);
    if (case when json_valid(doc) then json_type(doc) = 'OBJECT' end) is not true then
        call outbox_reject('subjects must be a JSON object with keys, headers, ids or topics');
    end if;
    set wrong = json_extract(json_keys(json_remove(doc, '$.keys', '$.headers', '$.ids', '$.topics')), '$[0]'),
        headers = json_extract(doc, '$.headers'), header_names = json_keys(headers);
    if wrong is not null then
        call outbox_reject(concat('subjects: unknown field ', left(wrong, 40), ': use keys, headers, ids and topics'));
    elseif json_type(headers) <> 'OBJECT' or json_contains(header_names, '""') then
        call outbox_reject('subjects: headers must be an object of names, each with an array of values');
    end if;

    call outbox_erase_list('keys', json_extract(doc, '$.keys'), literals);
    set matching = concat('<key> in (', literals, ')');

    while i < json_length(header_names) do
        set name = json_extract(header_names, concat('$[', i, ']')), path = hex(concat('$.', name)), i = i + 1;
        call outbox_erase_list(concat('header ', left(name, 40)), json_extract(headers, concat('$.', name)), literals);
        set matching = nullif(concat_ws(' or ', matching, concat(
            'cast(json_unquote(json_extract(<headers>, convert(x''', path, ''' using utf8mb4))) as binary) in (',
            literals, ')')), '');
    end while;

    call outbox_erase_list('ids', json_extract(doc, '$.ids'), literals);
    select max(if(j.id regexp '^[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}\\z', null, j.id)),
           group_concat('x''', replace(if(length(j.id) = char_length(j.id), j.id, ''), '-', ''), '''')
      into wrong, literals
      from json_table(doc, '$.ids[*]' columns (id longtext character set utf8mb4 path '$')) j;
    if wrong is not null then
        call outbox_reject(concat('subjects: id ', json_quote(left(wrong, 60)), ' is not a UUID'));
    end if;
    set matching = nullif(concat_ws(' or ', matching, concat('<id> in (', literals, ')')), '');

    call outbox_erase_list('topics', json_extract(doc, '$.topics'), literals);
    select max(if(j.topic regexp '^[A-Za-z0-9._*-]{1,249}\\z', null, j.topic)),
           group_concat('<topic> like x''', hex(replace(replace(j.topic, '_', '\\_'), '*', '%')), ''''
                        separator ' or ')
      into wrong, literals
      from json_table(doc, '$.topics[*]' columns (topic longtext character set utf8mb4 path '$')) j;
    if wrong is not null then
        call outbox_reject(concat('subjects: topic pattern ', json_quote(left(wrong, 40)),
                                  ' is invalid: allowed are A-Z a-z 0-9 . _ - *'));
    elseif matching is null then
        call outbox_reject('subjects: there is no subject: pass a key, a header value or an id');
    end if;
    set matching = concat('(', matching, ') and (', coalesce(literals, 'true'), ') is not false');
end$$

-- Returns a JSON array that has the array of `items` for each row of `source`. It locks nothing
-- unless `source` ends with a locking clause.
create procedure if not exists outbox_erase_select(
    items longtext character set ascii, source longtext character set ascii,
    out found longtext character set ascii)
begin
    set @outbox_query = concat('select count(*), json_arrayagg(json_array(', items, ')) ',
                               'into @outbox_count, @outbox_found from ', source);
    prepare outbox_query from @outbox_query;
    set @outbox_query = null;
    execute outbox_query;
    deallocate prepare outbox_query;
    set found = if(@outbox_count = 0, '[]', @outbox_found), @outbox_found = null;
    if (case when json_valid(found) then json_length(found) = @outbox_count end) is not true then
        call outbox_reject('subjects: too many rows match for max_allowed_packet. Hint: erase fewer at a time');
    end if;
end$$

-- Like outbox_erase_select, for the rows that meet the condition. `source` ends with where or and.
-- The next arguments replace the placeholders. `document` is the column with the headers, at `path`.
create procedure if not exists outbox_erase_find(
    items text character set ascii, source text character set ascii, matching longtext character set ascii,
    id text character set ascii, topic text character set ascii, message_key text character set ascii,
    document text character set ascii, path text character set ascii, out found longtext character set ascii)
begin
    declare valid text character set ascii default replace(
        'if(json_valid(convert(# using utf8mb4)), convert(# using utf8mb4), null)', '#', document);
    set matching = replace(replace(replace(matching, '<id>', id), '<key>', message_key),
                           '<topic>', replace(topic, '#', valid));
    set matching = replace(matching, '<headers>', if(path = '$', valid, concat('json_extract(', valid, ', ''', path, ''')')));
    call outbox_erase_select(items, concat(source, ' (', matching, ')'), found);
end$$

-- Finds where the messages are unsent. `messages` has an array for each, which starts with its
-- number. It returns with [number, seq] for each; the seq is null if the message has none yet.
-- `waiting` has [destination id, number, seq]. With `locks`, the reads are current at any isolation
-- level.
create procedure if not exists outbox_erase_unsent(
    inout messages longtext character set ascii, locks bool, out waiting longtext character set ascii)
begin
    -- MySQL rejects a locking clause that includes a json_table. MariaDB cannot name tables in one.
    declare locking text character set ascii default case
        when not locks then '' when version() like '%MariaDB%' then ' lock in share mode' else ' for share of #' end;
    declare sequenced longtext character set ascii;
    set @outbox_rows = messages;
    call outbox_erase_select('j.n, j.n - r.first_n + r.first_seq', concat(
        'json_table(@outbox_rows, ''$[*]'' columns (n bigint path ''$[0]'')) j ',
        'straight_join outbox_run r force index (first_n) ',
        'on r.first_n between j.n - 64 and j.n and r.last_n >= j.n', replace(locking, '#', 'r')), sequenced);
    select coalesce(json_arrayagg(json_array(n, seq)), '[]') into messages from (
        select n, max(seq) as seq from (
            select j.n, null as seq from json_table(messages, '$[*]' columns (n bigint path '$[0]')) j
            union all
            select j.n, j.seq
              from json_table(sequenced, '$[*]' columns (n bigint path '$[0]', seq bigint path '$[1]')) j) both_lists
         group by n) merged;
    set @outbox_rows = messages;
    call outbox_erase_select('t.id, j.n, j.seq', concat(
        'json_table(@outbox_rows, ''$[*]'' columns (n bigint path ''$[0]'', seq bigint path ''$[1]'')) j ',
        'straight_join outbox_message m force index (primary) on m.n = j.n ',
        'straight_join outbox_destination t ',
        'left join outbox_progress p on p.destination = t.name ',
        'left join outbox_delivery d on d.destination = t.name and d.seq = j.seq ',
        'left join outbox_parked_key k on k.destination = t.name and k.topic = m.topic ',
        'and k.message_key = m.message_key ',
        'left join outbox_route r on r.destination = t.name and (j.seq >= r.from_seq) is not false ',
        'and (r.to_seq is null or j.seq <= r.to_seq) ',
        'and m.topic like replace(replace(r.pattern, x''5f'', x''5c5f''), x''2a'', x''25'') ',
        'where coalesce(d.state <> ''discarded'', r.id is not null ',
        'and ((j.seq <= p.cursor_seq) is not true or k.from_seq <= j.seq))',
        replace(locking, '#', 't, p, d, k, r')), waiting);
    set @outbox_rows = null;
end$$

-- Erases the messages that outbox_erase_unsent has returned, and discards them where they are unsent.
create procedure if not exists outbox_erase_messages(
    messages longtext character set ascii, waiting longtext character set ascii)
begin
    declare markers longtext character set ascii;
    declare v_destination, v_topic, v_key blob;
    declare v_from, v_cursor, remaining bigint;
    declare i bigint default 0;
    select concat('[', coalesce(group_concat(distinct
               json_array(hex(k.destination), hex(k.topic), hex(k.message_key))), ''), ']')
      into markers
      from json_table(messages, '$[*]' columns (n bigint path '$[0]')) j
           straight_join outbox_message m force index (primary) on m.n = j.n
           straight_join outbox_parked_key k on k.topic = m.topic and k.message_key = m.message_key
      /*!80000 for share of k */ /*M! lock in share mode */;

    -- A relay may hold the messages or their keys in memory. Without its lease, it can write none of
    -- that back, and reads the store again.
    update outbox_lease l
       set l.owner = null, l.epoch = l.epoch + 1, l.changed_at = utc_timestamp(6)
     where l.destination in (
           select t.name from json_table(waiting, '$[*]' columns (id bigint path '$[0]')) j
                  straight_join outbox_destination t on t.id = j.id
           union
           select unhex(j.name) from json_table(markers, '$[*]' columns (name varchar(126) path '$[0]')) j
           union
           select o.destination from json_table(messages, '$[*]' columns (seq bigint path '$[1]')) j
                  straight_join outbox_request_message q force index (seq) on q.seq = j.seq
                  straight_join outbox_request o on o.id = q.request);

    update json_table(messages, '$[*]' columns (seq bigint path '$[1]')) j
           straight_join outbox_delivery d force index (seq) on d.seq = j.seq
       set d.state = 'discarded', d.message_key = null, d.next_attempt = null, d.last_error = 'erased',
           d.blocks_key = false, d.updated_at = utc_timestamp(6);
    insert ignore into outbox_delivery
        (destination, seq, topic, state, attempts, last_error, redelivery, blocks_key, updated_at)
    select t.name, j.seq, m.topic, 'discarded', 0, 'erased', 0, false, utc_timestamp(6)
      from json_table(waiting, '$[*]' columns (id bigint path '$[0]', n bigint path '$[1]', seq bigint path '$[2]')) j
           straight_join outbox_destination t on t.id = j.id
           straight_join outbox_message m force index (primary) on m.n = j.n
     where j.seq is not null;
    delete e from json_table(messages, '$[*]' columns (seq bigint path '$[1]')) j
           straight_join outbox_edited e force index (seq) on e.seq = j.seq;
    update json_table(messages, '$[*]' columns (n bigint path '$[0]')) j
           straight_join outbox_message m force index (primary) on m.n = j.n
       set m.message_key = null, m.payload = '', m.headers = '{"outbox-erased": true}',
           m.content_type = 'application/x-outbox-erased', m.deliver_after = null, m.expires_at = '1970-01-01';

    -- A marker stays while it stands for a message that is not erased. Only rows up to the cursor
    -- are locked, so no writer waits.
    while i < json_length(markers) do
        set v_destination = unhex(json_unquote(json_extract(markers, concat('$[', i, '][0]')))),
            v_topic = unhex(json_unquote(json_extract(markers, concat('$[', i, '][1]')))),
            v_key = unhex(json_unquote(json_extract(markers, concat('$[', i, '][2]')))),
            i = i + 1;
        select k.from_seq, p.cursor_seq into v_from, v_cursor
          from outbox_parked_key k join outbox_progress p on p.destination = k.destination
         where k.destination = v_destination and k.topic = v_topic and k.message_key = v_key for update;
        select count(*) into remaining
          from outbox_run r force index (primary)
               straight_join outbox_message m force index (primary) on m.n between r.first_n and r.last_n
         where r.seq_block between v_from div 64 and v_cursor div 64
           and m.n - r.first_n + r.first_seq between v_from and v_cursor
           and m.topic = v_topic and m.message_key = v_key
          lock in share mode;
        delete from outbox_parked_key
         where destination = v_destination and topic = v_topic and message_key = v_key and remaining = 0;
    end while;
end$$

-- Erases or counts, in the caller's transaction. Returns the counts as JSON.
create procedure if not exists outbox_erase_rows(
    matching longtext character set ascii, dry_run bool, out counts text character set ascii)
begin
    declare timers, prepared, messages, found, letters, deferred longtext character set ascii;
    declare silent, waiting, or_erased longtext character set ascii;
    declare locked, unsent, edits, prepared_count, dead_letters bigint;
    declare failed_since datetime(6);

    -- Timers and prepared messages come first: one that becomes a message meanwhile is found below.
    call outbox_erase_find('hex(name), hex(id)', 'outbox_timer where', matching,
                           'id', 'topic', 'message_key', 'headers', '$', timers);
    call outbox_erase_find('hex(id)', 'outbox_prepared where digest <> x''00000000000000000000000000000000'' and',
                           matching, 'id', 'topic', 'message_key', 'headers', '$', prepared);
    if not dry_run then
        delete t from json_table(timers, '$[*]' columns (name text path '$[0]', id char(32) path '$[1]')) j
               straight_join outbox_timer t force index (primary) on t.name = unhex(j.name) and t.id = unhex(j.id);
        select count(*) into locked from json_table(prepared, '$[*]' columns (id char(32) path '$[0]')) j
               straight_join outbox_prepared p force index (primary) on p.id = unhex(j.id)
          /*!80000 for update of p */ /*M! for update */;
    end if;

    call outbox_erase_find('n', concat('outbox_message where (content_type = ''application/x-outbox-erased'' ',
                                       'and expires_at = ''1970-01-01'') is not true and'),
                           matching, 'id', 'topic', 'message_key', 'headers', '$', messages);
    call outbox_erase_find('m.n', concat(
        'outbox_edited e straight_join outbox_run r force index (primary) ',
        'on r.seq_block = e.seq div 64 and e.seq between r.first_seq and r.last_seq ',
        'straight_join outbox_message m force index (primary) on m.n = r.first_n + e.seq - r.first_seq where'),
        matching, 'null', 'm.topic', 'null', 'e.headers', '$', found);
    set messages = json_merge_preserve(messages, found);

    select concat(matching, coalesce(concat(' or <id> in (', group_concat('x''', hex(m.id), ''''), ')'), ''))
      into or_erased
      from json_table(messages, '$[*]' columns (n bigint path '$[0]')) j
           straight_join outbox_message m force index (primary) on m.n = j.n;
    call outbox_erase_find('hex(id)', 'outbox_prepared where digest <> x''00000000000000000000000000000000'' and',
                           or_erased, 'id', 'topic', 'message_key', 'headers', '$', prepared);
    call outbox_erase_find('hex(consumer), hex(message_id), id', 'outbox_inbox_dead where', or_erased,
                           'message_id', 'topic', 'record_key', 'headers', '$', letters);
    call outbox_erase_find('hex(consumer), hex(message_id)', 'outbox_inbox_deferred where not blocked and',
                           or_erased, 'message_id', 'cast(json_unquote(json_extract(#, ''$.topic'')) as binary)',
                           'record_key', 'envelope', '$.headers', deferred);
    set deferred = json_merge_preserve(deferred, letters), dead_letters = json_length(deferred),
        prepared_count = json_length(prepared);

    if not dry_run then
        update json_table(prepared, '$[*]' columns (id char(32) path '$[0]')) j
               straight_join outbox_prepared p force index (primary) on p.id = unhex(j.id)
           set p.message_key = null, p.payload = '', p.headers = null, p.content_type = '', p.digest = '',
               p.last_answer = null, p.state = if(p.state = 'prepared', 'rolled_back', p.state),
               p.decided_at = coalesce(p.decided_at, utc_timestamp(6));

        -- outbox_inbox_final keeps the broker's copy of a deferred message from being applied.
        insert ignore into outbox_inbox_final (consumer, message_id, copy)
        select d.consumer, d.message_id, d.copy
          from json_table(deferred, '$[*]' columns (consumer varchar(126) path '$[0]', id char(32) path '$[1]')) j
               straight_join outbox_inbox_deferred d force index (message)
            on d.consumer = unhex(j.consumer) and d.message_id = unhex(j.id);
        delete d from json_table(deferred, '$[*]' columns (consumer varchar(126) path '$[0]', id char(32) path '$[1]')) j
               straight_join outbox_inbox_deferred d force index (message)
            on d.consumer = unhex(j.consumer) and d.message_id = unhex(j.id);
        select min(d.dead_at) into failed_since from json_table(letters, '$[*]' columns (id bigint path '$[2]')) j
               straight_join outbox_inbox_dead d force index (primary) on d.id = j.id;
        delete d from json_table(letters, '$[*]' columns (id bigint path '$[2]')) j
               straight_join outbox_inbox_dead d force index (primary) on d.id = j.id;

        -- Nothing connects these with a subject: attempts that outlived their messages, and the
        -- reports of relays that are gone.
        call outbox_erase_select('null, a.seq', concat(
            '(select distinct seq from outbox_attempt) a where (select count(*) from outbox_run r ',
            'straight_join outbox_message m on m.n = r.first_n + a.seq - r.first_seq ',
            'where r.seq_block = a.seq div 64 and a.seq between r.first_seq and r.last_seq) = 0'), found);
        call outbox_erase_select('hex(instance)',
            'outbox_relay where beat_at < utc_timestamp(6) - interval 2 minute', silent);
        update json_table(silent, '$[*]' columns (instance text path '$[0]')) j
               straight_join outbox_relay r force index (primary) on r.instance = unhex(j.instance)
           set r.report = null;

        -- Settles wait from here until the transaction ends.
        select count(*) into locked from outbox_lock where name = 'operator' for update;
        select count(*) into locked from outbox_destination force index (primary) for update;
    end if;

    call outbox_erase_unsent(messages, not dry_run, waiting);
    select count(distinct j.n) into unsent from json_table(waiting, '$[*]' columns (n bigint path '$[1]')) j;
    select count(*) into edits from json_table(messages, '$[*]' columns (seq bigint path '$[1]')) j
           straight_join outbox_edited e force index (seq) on e.seq = j.seq;

    if not dry_run then
        -- An audit record does not name the messages of a repair, so any later one may quote these.
        select least(coalesce(min(m.created_at), failed_since), coalesce(failed_since, min(m.created_at)))
          into failed_since
          from json_table(messages, '$[*]' columns (n bigint path '$[0]', seq bigint path '$[1]')) j
               straight_join outbox_message m force index (primary) on m.n = j.n
         where (select count(*) from outbox_destination t straight_join outbox_attempt a force index (primary)
                 where a.destination = t.name and a.seq = j.seq) > 0
            or (select count(*) from outbox_edited e where e.seq = j.seq) > 0
            or (select count(d.last_error) from outbox_delivery d where d.seq = j.seq) > 0
            or m.id in (select message_id from outbox_inbox_final);
        delete from outbox_audit_detail where decided_at >= failed_since;
        delete a from json_table(json_merge_preserve(messages, found), '$[*]' columns (seq bigint path '$[1]')) j
               straight_join outbox_destination t
               straight_join outbox_attempt a force index (primary) on a.destination = t.name and a.seq = j.seq;
        call outbox_erase_messages(messages, waiting);
        call outbox_note_decision('erase', concat(
            'unsent ', unsent, ', timers ', json_length(timers), ', prepared ', prepared_count, ', edits ', edits,
            ', dead letters ', dead_letters), json_length(messages), @outbox_actor);
    end if;
    -- MariaDB's json_object would quote the variables.
    set counts = concat('{"messages": ', json_length(messages), ', "unsent": ', unsent,
                        ', "timers": ', json_length(timers), ', "prepared": ', prepared_count,
                        ', "edits": ', edits, ', "dead_letters": ', dead_letters, '}');
end$$

-- Erases the subjects' data, or only counts it. p_subjects is a JSON object with the arrays keys, ids
-- and topics, and with headers: an object of names and arrays of values. Returns one row with the
-- counts as JSON. It uses the caller's transaction, or its own if there is none.
--
-- The scan of the message table locks nothing, and later statements find rows by primary key.
create procedure if not exists outbox_erase(p_subjects longblob, p_dry_run bool)
begin
    declare matching longtext character set ascii;
    declare counts text character set ascii;
    declare owns_transaction bool default false;
    declare callers_limit bigint unsigned default @@session.group_concat_max_len;
    declare callers_id bigint unsigned default last_insert_id();
    declare exit handler for sqlexception begin
        set session group_concat_max_len = callers_limit;
        if owns_transaction then
            rollback;
        end if;
        resignal;
    end;
    if p_dry_run is null then
        call outbox_reject('dry_run is null: pass true or false');
    elseif not p_dry_run then
        call outbox_check_writable();
    end if;
    set session group_concat_max_len = 1073741824;
    call outbox_erase_condition(p_subjects, matching);
    call outbox_begin(owns_transaction);
    call outbox_erase_rows(matching, p_dry_run, counts);
    if owns_transaction then
        commit;
    end if;
    set session group_concat_max_len = callers_limit;
    set callers_id = last_insert_id(callers_id);
    select convert(counts using utf8mb4) as erased;
end$$

delimiter ;
