-- The outbox schema for MySQL and MariaDB, version 7.
delimiter $$
set @outbox_client = @@character_set_client, @outbox_results = @@character_set_results,
    @outbox_collation = @@collation_connection, @outbox_mode = @@session.sql_mode$$
set session sql_mode = coalesce((
    select concat('the database has a table ', min(table_name), ' that outbox did not create. ',
                  'Hint: rename that table or install the outbox in another database')
      from information_schema.tables
     where table_schema = database() and table_name in ('outbox_migrations',
           'outbox_message', 'outbox_topic', 'outbox_strict_key', 'outbox_run',
           'outbox_head', 'outbox_store', 'outbox_lock', 'outbox_destination',
           'outbox_former_name', 'outbox_route', 'outbox_unrouted', 'outbox_relay',
           'outbox_lease', 'outbox_progress', 'outbox_progress_history', 'outbox_sent_late',
           'outbox_delivery', 'outbox_parked_key', 'outbox_request', 'outbox_request_message',
           'outbox_edited', 'outbox_attempt', 'outbox_sample', 'outbox_import',
           'outbox_audit', 'outbox_prepared', 'outbox_gap', 'outbox_capture',
           'outbox_audit_detail', 'outbox_visit', 'outbox_payload_limit', 'outbox_timer',
           'outbox_time_zone', 'outbox_dedup', 'outbox_open_alert', 'outbox_landmark')
    having sum(table_name = 'outbox_migrations') = 0), @@session.sql_mode)$$
set names utf8mb4 collate utf8mb4_bin$$
set session sql_mode = 'STRICT_ALL_TABLES,NO_ZERO_DATE,NO_ZERO_IN_DATE,NO_ENGINE_SUBSTITUTION'$$
create table if not exists outbox_migrations (
    version     bigint        not null primary key,
    description varbinary(63) not null,
    additive    bool          not null,
    checksum    varbinary(96) not null,
    applied_at  datetime(6)   not null
) engine = InnoDB$$
create table if not exists outbox_inbox (
    consumer    varbinary(63) not null,
    message_id  binary(16)    not null,
    accepted_at datetime(6)   not null,
    primary key (consumer, message_id)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_inbox_dead (
    id               bigint          not null auto_increment primary key,
    consumer         varbinary(63)   not null,
    message_id       varbinary(16)   not null,
    topic            varbinary(2048) not null,
    record_partition int             not null,
    record_offset    bigint          not null,
    record_key       longblob,
    payload          longblob        not null,
    content_type     longblob,
    headers          longblob        not null,
    attempts         bigint          not null,
    error            blob            not null,
    dead_at          datetime(6)     not null,
    unique key record (consumer, message_id, topic, record_partition, record_offset)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_inbox_consumer (
    consumer           varbinary(63) not null,
    instance           varbinary(63) not null,
    waits_since        datetime(6),
    waiting            bigint,
    applied_per_second double,
    arrived_per_second double,
    reported_at        datetime(6)   not null,
    primary key (consumer, instance)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_inbox_pruned (
    consumer varbinary(63) not null primary key,
    up_to    datetime(6)   not null
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_reject(problem longblob)
begin
    declare shown varchar(128) character set utf8mb4 default regexp_replace(
        convert(left(problem, 128) using latin1) collate latin1_bin, '[^ -~]', '?');
    signal sqlstate '22023' set message_text = shown;
end$$
create procedure if not exists outbox_parse_id(field longblob, inout id longblob)
begin
    if length(id) <> 16 then
        if length(id) > 36 or convert(id using latin1)
            not regexp '^[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}\\z'
        then
            call outbox_reject(concat(field, ' is not a UUID: pass its text or its 16 bytes'));
        end if;
        set id = unhex(replace(id, '-', ''));
    end if;
end$$
create procedure if not exists outbox_parse_time(field longblob, inout given longblob)
begin
    declare body varchar(40) character set latin1;
    declare minutes int default 0;
    declare parsed datetime(6);
    if length(given) <= 40 and convert(given using latin1) regexp
        '^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}:[0-9]{2}([.][0-9]+)?(Z|[+-][0-9]{2}:[0-9]{2})?\\z'
    then
        begin
            declare exit handler for sqlexception, sqlwarning set parsed = null;
            set body = replace(replace(upper(convert(given using latin1)), 'T', ' '), 'Z', '');
            if length(body) >= 25 and substring(body, -6, 1) in ('+', '-') then
                set minutes = (substring(body, -5, 2) * 60 + right(body, 2))
                              * if(substring(body, -6, 1) = '-', -1, 1);
                set body = left(body, length(body) - 6);
            end if;
            set parsed = cast(left(body, 26) as datetime(6)) - interval minutes minute;
        end;
    end if;
    if given is not null and (parsed is null or year(parsed) = 0) then
        call outbox_reject(concat(field,
            ' is not a valid time before the year 10000: pass a DATETIME in UTC, or RFC 3339 text'));
    end if;
    set given = parsed;
end$$
create procedure if not exists outbox_check_consumer(consumer longblob)
comment 'revised'
begin
    if (length(consumer) between 1 and 63) is not true then
        call outbox_reject(concat('consumer is ', coalesce(length(consumer), 0),
                                  ' bytes long, the limits are 1 and 63'));
    elseif concat(@@global.read_only) not in ('0', 'OFF') then
        signal sqlstate '25006' set mysql_errno = 1290,
            message_text = 'the database is read-only. Hint: connect to the primary';
    end if;
end$$
create procedure if not exists outbox_accept(p_consumer longblob, p_message_id longblob)
begin
    declare accepted int default 1;
    declare continue handler for 1062 set accepted = 0;
    if (length(p_consumer) between 1 and 63 and length(p_message_id) = 16) is not true then
        call outbox_check_consumer(p_consumer);
        set p_message_id = coalesce(p_message_id, '');
        call outbox_parse_id('message_id', p_message_id);
    end if;
    insert into outbox_inbox (consumer, message_id, accepted_at)
    values (p_consumer, p_message_id, utc_timestamp(6));
    select accepted;
end$$
create procedure if not exists outbox_dead_letter(
    p_consumer longblob, p_message_id longblob, p_topic longblob, p_partition bigint,
    p_offset bigint, p_key longblob, p_payload longblob, p_content_type longblob,
    p_headers longblob, p_attempts bigint, p_error longblob)
begin
    declare callers_id bigint unsigned default last_insert_id();
    declare headers longtext character set utf8mb4
        default convert(coalesce(p_headers, '{}') using utf8mb4);
    declare place int default 0;
    declare valid bool default json_valid(headers);
    call outbox_check_consumer(p_consumer);
    call outbox_parse_id('message_id', p_message_id);
    if p_topic is null or p_partition is null or p_offset is null or p_attempts is null
       or p_error is null
    then
        call outbox_reject('topic, partition, offset, attempts and error must not be null');
    elseif length(p_topic) > 2048 then
        call outbox_reject(concat('topic is ', length(p_topic), ' bytes long, the limit is 2048'));
    end if;
    set valid = valid and cast(headers as binary) = coalesce(p_headers, '{}')
                and json_type(headers) = 'OBJECT';
    while valid and place < json_length(headers) do
        set valid = json_type(json_extract(json_extract(headers, '$.*'), concat('$[', place, ']')))
                    = 'STRING',
            place = place + 1;
    end while;
    if valid is not true then
        call outbox_reject('headers must be a JSON object whose values are strings');
    end if;
    replace into outbox_inbox_dead
        (consumer, message_id, topic, record_partition, record_offset, record_key, payload,
         content_type, headers, attempts, error, dead_at)
    values
        (p_consumer, coalesce(p_message_id, ''), p_topic, p_partition, p_offset, p_key,
         coalesce(p_payload, ''), p_content_type, headers, p_attempts, left(p_error, 4096),
         utc_timestamp(6));
    do last_insert_id(callers_id);
end$$
create procedure if not exists outbox_report_consumer(
    p_consumer longblob, p_waits_since longblob, p_waiting bigint, p_instance longblob,
    p_applied_per_second double, p_arrived_per_second double)
begin
    declare gone varbinary(63);
    call outbox_check_consumer(p_consumer);
    call outbox_parse_time('waits_since', p_waits_since);
    if length(p_instance) > 63 then
        call outbox_reject(concat('instance is ', length(p_instance), ' bytes long, the limit is 63'));
    elseif p_waiting < 0 then
        call outbox_reject(concat('waiting is ', p_waiting, ': pass a number of messages, or null'));
    end if;
    -- One row by its key: a range would lock the rows of the other processes.
    select min(instance) into gone from outbox_inbox_consumer
     where consumer = p_consumer and reported_at < utc_timestamp(6) - interval 1 day;
    if gone is not null then
        delete from outbox_inbox_consumer where consumer = p_consumer and instance = gone;
    end if;
    insert into outbox_inbox_consumer
        (consumer, instance, waits_since, waiting, applied_per_second, arrived_per_second,
         reported_at)
    values
        (p_consumer, coalesce(p_instance, ''), p_waits_since, p_waiting, p_applied_per_second,
         p_arrived_per_second, utc_timestamp(6))
        on duplicate key update
        waits_since = p_waits_since, waiting = p_waiting, applied_per_second = p_applied_per_second,
        arrived_per_second = p_arrived_per_second, reported_at = utc_timestamp(6);
end$$
create procedure if not exists outbox_prune_inbox(
    p_consumer longblob, p_older_than_seconds double, p_max_rows bigint)
begin
    declare most int default least(p_max_rows, 10000);
    declare ids longtext character set ascii;
    declare newest datetime(6);
    declare deleted bigint default 0;
    declare callers_length bigint unsigned default @@group_concat_max_len;
    call outbox_check_consumer(p_consumer);
    if (p_older_than_seconds > 0 and p_max_rows > 0) is not true then
        call outbox_reject('older_than_seconds and max_rows must be greater than zero');
    end if;
    set transaction isolation level read committed;
    start transaction;
    begin
        declare exit handler for sqlexception begin rollback; resignal; end;
        -- MariaDB's json_arrayagg stops at this length.
        set session group_concat_max_len = 1048576;
        select json_arrayagg(hex(message_id)), max(accepted_at) into ids, newest
          from (select message_id, accepted_at from outbox_inbox
                 where consumer = p_consumer
                   and accepted_at < utc_timestamp(6)
                       - interval round(least(p_older_than_seconds, 3e10) * 1e6) microsecond
                 order by message_id limit most) found_ids;
        set session group_concat_max_len = callers_length;
        if ids is not null then
            delete i
              from json_table(ids, '$[*]' columns (id char(32) character set ascii path '$')) j
                   straight_join outbox_inbox i force index (primary)
                on i.consumer = p_consumer and i.message_id = unhex(j.id);
            set deleted = row_count();
            delete d
              from json_table(ids, '$[*]' columns (id char(32) character set ascii path '$')) j
                   straight_join outbox_inbox_dead d force index (record)
                on d.consumer = p_consumer and d.message_id = unhex(j.id);
            insert into outbox_inbox_pruned (consumer, up_to) values (p_consumer, newest)
                on duplicate key update up_to = greatest(up_to, newest);
        end if;
        commit;
    end;
    select deleted;
end$$
insert ignore into outbox_migrations values (1, 'inbox', false,
    '40892631b597025f2302920b11b7eedead0cf50f9442694b185f91b2c94c11c11434d22182a2e6d9b9d60976de8ff3c6',
    utc_timestamp(6))$$
create table if not exists outbox_message (
    n             bigint         not null auto_increment primary key,
    id            binary(16)     not null,
    topic         varbinary(249) not null,
    message_key   varbinary(512),
    content_type  varbinary(127),
    created_at    datetime(6)    not null,
    deliver_after datetime(6),
    expires_at    datetime(6),
    headers       mediumblob,
    payload       mediumblob     not null
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_topic (
    name   varbinary(249) not null primary key,
    strict bool           not null default false
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_strict_key (
    hash       binary(16)  not null primary key,
    created_at datetime(6) not null,
    key created_at (created_at)
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_check_text(field longblob, given longblob, most int)
begin
    if length(given) = 0 then
        call outbox_reject(concat(field, ' is empty: give at least one character, or leave it out'));
    elseif length(given) > most then
        call outbox_reject(concat(field, ' is ', length(given), ' bytes long, the limit is ', most));
    elseif instr(given, x'00') then
        call outbox_reject(concat(field, ' contains a NUL character, which no store accepts'));
    elseif not cast(convert(given using utf8mb4) as binary) <=> given then
        call outbox_reject(concat(field, ' is not UTF-8. Hint: connect with the character set utf8mb4'));
    end if;
end$$
create procedure if not exists outbox_check_headers(place longblob, inout headers longblob)
comment 'revised'
begin
    declare doc, all_names, texts, name, entry longtext character set utf8mb4 collate utf8mb4_bin;
    declare bytes, i int default 0;
    -- The limit applies below, to the names and values without their escapes.
    call outbox_check_text(concat(place, 'headers'), headers, length(headers));
    set doc = convert(headers using utf8mb4);
    if not json_valid(doc) or json_type(doc) <> 'OBJECT' then
        call outbox_reject(concat(place, 'headers must be a JSON object whose values are strings'));
    end if;
    set all_names = json_keys(doc), texts = coalesce(json_extract(doc, '$.*'), '[]');
    if json_length(texts) > 64 then
        call outbox_reject(concat(place, 'headers: ', json_length(texts), ' of them, the limit is 64'));
    end if;
    while i < json_length(texts) do
        set name = json_unquote(json_extract(all_names, concat('$[', i, ']'))),
            entry = json_extract(texts, concat('$[', i, ']')),
            i = i + 1;
        if name not regexp '^[!-~]+\\z' then
            call outbox_reject(concat(place, 'header name ', json_quote(left(name, 30)),
                                      ' must be printable ASCII without spaces, and not empty'));
        elseif json_type(entry) <> 'STRING' then
            call outbox_reject(concat(place, 'headers must be a JSON object whose values are strings'));
        elseif instr(cast(json_unquote(entry) as binary), x'00') then
            call outbox_reject(concat(place, 'header value contains a NUL character, which no store accepts'));
        end if;
        set bytes = bytes + coalesce(length(name), 0) + length(json_unquote(entry));
    end while;
    if bytes > 16384 then
        set entry = json_unquote(json_extract(doc, '$.ce_type'));
        if length(entry) > 16377 then
            call outbox_reject(concat(place, 'type is ', length(entry), ' bytes long, the limit is 16377'));
        end if;
        call outbox_reject(concat(place, 'headers is ', bytes, ' bytes long, the limit is 16384'));
    elseif length(headers) > 131072 then
        call outbox_reject(concat(place, 'headers has too much white space, or repeats a name'));
    end if;
    set headers = if(i = 0, null, json_extract(doc, '$'));
end$$
create procedure if not exists outbox_check_message(
    place longblob, topic longblob, payload longblob, content_type longblob, message_key longblob,
    inout headers longblob, inout deliver_after longblob, inout expires_at longblob,
    inout id longblob)
begin
    if topic is null then
        call outbox_reject(concat(place, 'topic is null: give one'));
    elseif length(topic) not between 1 and 249 then
        call outbox_check_text(concat(place, 'topic'), topic, 249);
    elseif topic in ('.', '..') then
        call outbox_reject(concat(place, 'topic "', topic, '" is the name of a folder to brokers: use another one'));
    elseif convert(topic using latin1) collate latin1_bin regexp '[^A-Za-z0-9._-]' then
        call outbox_reject(concat(place, 'topic "', left(topic, 40), '" has an invalid character at byte ',
            regexp_instr(convert(topic using latin1) collate latin1_bin, '[^A-Za-z0-9._-]') - 1,
            ': allowed are A-Z a-z 0-9 . _ -'));
    elseif payload is null then
        call outbox_reject(concat(place, 'payload is null: give one (an empty one is allowed)'));
    elseif length(payload) > 1048576 then
        call outbox_reject(concat(place, 'payload is ', length(payload), ' bytes long, the limit is 1048576'));
    end if;
    if message_key is not null then
        call outbox_check_text(concat(place, 'key'), message_key, 512);
    end if;
    if content_type is not null then
        call outbox_check_text(concat(place, 'content_type'), content_type, 127);
    end if;
    if headers is not null then
        call outbox_check_headers(place, headers);
    end if;
    if length(id) <> 16 then
        call outbox_parse_id(concat(place, 'id'), id);
    end if;
    if coalesce(deliver_after, expires_at) is not null then
        call outbox_parse_time(concat(place, 'deliver_after'), deliver_after);
        call outbox_parse_time(concat(place, 'expires_at'), expires_at);
        if expires_at <= deliver_after then
            call outbox_reject(concat(place, 'expires_at is not after deliver_after: it could never be delivered'));
        end if;
    end if;
end$$
create procedure if not exists outbox_renumber()
begin
    declare v_id, v_topic, v_key, v_type, v_headers, v_payload longblob;
    declare began, v_after, v_expires datetime(6);
    declare taken bigint default last_insert_id();
    declare attempts int default 0;
    select id, topic, message_key, content_type, deliver_after, expires_at, headers, payload
      into v_id, v_topic, v_key, v_type, v_after, v_expires, v_headers, v_payload
      from outbox_message where n = taken for update;
    repeat
        set began = sysdate(6), attempts = attempts + 1;
        insert into outbox_message
            (id, topic, message_key, content_type, created_at, deliver_after, expires_at, headers,
             payload)
        values
            (v_id, v_topic, v_key, v_type,
             utc_timestamp(6) + interval timestampdiff(microsecond, now(6), began) microsecond,
             v_after, v_expires, v_headers, v_payload);
        delete from outbox_message where n = taken;
        set taken = last_insert_id();
    until attempts = 3 or timestampdiff(microsecond, began, sysdate(6)) between 0 and 1000000
    end repeat;
end$$
create procedure if not exists outbox_enqueue_bytes(
    p_topic longblob, p_payload longblob, p_content_type longblob, p_key longblob,
    p_headers longblob, p_deliver_after longblob, p_expires_at longblob, p_id longblob)
begin
    declare callers_id bigint unsigned default last_insert_id();
    declare began datetime(6);
    declare is_strict bool;
    -- One expression accepts the usual message. outbox_check_message decides about the rest. The
    -- headers that pass are short, and ASCII without escapes.
    if (coalesce(p_deliver_after, p_expires_at) is null
        and length(p_topic) between 3 and 249
        and length(p_payload) <= 1048576
        and coalesce(length(p_id), 16) = 16
        and coalesce(length(p_key), 1) between 1 and 512
        and coalesce(length(p_content_type), 1) between 1 and 127
        and instr(p_topic, ' ') = 0
        and convert(concat_ws(' ', p_topic, '', p_key, p_content_type) using latin1)
            collate latin1_bin regexp '^[A-Za-z0-9._-]+ [ -~]*\\z'
        and (p_headers is null or length(p_headers) <= 384
             and convert(p_headers using latin1) collate latin1_bin
                 regexp '^[{]("[!#-\\[\\]-~]+": ?"[ !#-\\[\\]-~]*"(, ?(?=")|(?=[}])))+[}]\\z')
        and concat(@@read_only) in ('0', 'OFF')) is not true
    then
        -- The definer may be allowed to write on a read-only server.
        if concat(@@read_only) not in ('0', 'OFF') then
            signal sqlstate 'HY000' set mysql_errno = 1290, message_text = 'the server is read-only';
        end if;
        call outbox_check_message('', p_topic, p_payload, p_content_type, p_key, p_headers,
                                  p_deliver_after, p_expires_at, p_id);
    end if;
    if p_key is not null then
        select max(strict) into is_strict from outbox_topic where name = p_topic;
        if is_strict then
            insert into outbox_strict_key (hash, created_at)
            values (unhex(left(sha2(concat(p_topic, ' ', p_key), 256), 32)), utc_timestamp(6))
                on duplicate key update hash = hash;
        end if;
    end if;
    set began = sysdate(6);
    insert into outbox_message
        (id, topic, message_key, content_type, created_at, deliver_after, expires_at, headers, payload)
    values
        -- A UUIDv7: milliseconds and version, then the variant, between random bits.
        (coalesce(p_id, concat(
             unhex(lpad(hex(timestampdiff(microsecond, '1970-01-01', utc_timestamp(6)) div 1000
                            * 256 + 112 + ascii(random_bytes(1)) % 16), 14, '0')),
             random_bytes(1), char(128 + ascii(random_bytes(1)) % 64), random_bytes(7))),
         p_topic, p_key, nullif(p_content_type, 'application/json'),
         utc_timestamp(6) + interval timestampdiff(microsecond, now(6), began) microsecond,
         p_deliver_after, p_expires_at, p_headers, p_payload);
    if timestampdiff(microsecond, began, sysdate(6)) not between 0 and 1000000 then
        call outbox_renumber();
    end if;
    do last_insert_id(callers_id);
end$$
create procedure if not exists outbox_enqueue(p_topic longblob, p_payload longblob, p_key longblob)
begin
    if length(p_payload) <= 1048576
       and (json_valid(convert(p_payload using utf8mb4))
            and cast(convert(p_payload using utf8mb4) as binary) = p_payload) is not true
    then
        call outbox_reject('payload is not JSON in UTF-8. Hint: use outbox_enqueue_bytes for other payloads');
    end if;
    call outbox_enqueue_bytes(p_topic, p_payload, null, p_key, null, null, null, null);
end$$
create procedure if not exists outbox_enqueue_many(p_messages longblob)
begin
    declare doc longtext character set utf8mb4;
    declare item longtext character set utf8mb4 collate utf8mb4_bin;
    declare place, v_topic, v_payload, v_type, v_key, v_headers, v_after, v_expires, v_id longblob;
    declare v_hash binary(16);
    declare done, writes, any_strict bool default false;
    -- Rows come in the array's order. Sorting them would overflow MySQL's sort buffer.
    declare items cursor for
        select concat('message ', j.place, ': '), j.item
          from json_table(doc, '$[*]' columns (place for ordinality, item json path '$')) j;
    -- Sorted, so that two batches with the same keys cannot deadlock.
    declare strict_keys cursor for
        select distinct unhex(left(sha2(concat(j.topic, ' ', j.message_key), 256), 32))
          from json_table(doc, '$[*]' columns (
                   topic varchar(249) character set utf8mb4 path '$.topic',
                   message_key varchar(512) character set utf8mb4 path '$.key')) j
               straight_join outbox_topic t on t.name = cast(j.topic as binary)
         where t.strict and j.message_key is not null
         order by 1;
    declare continue handler for not found set done = true;
    -- MariaDB fails here if the text is not UTF-8.
    set doc = convert(p_messages using utf8mb4);
    if (json_valid(doc) and cast(doc as binary) = p_messages) is not true
       or json_type(doc) <> 'ARRAY'
    then
        call outbox_reject('messages must be a JSON array of objects, in UTF-8');
    elseif json_length(doc) > 10000 then
        call outbox_reject(concat('messages: ', json_length(doc), ' of them, the limit is 10000'));
    end if;
    passes: loop
        open items;
        messages: loop
            set done = false;
            fetch items into place, item;
            if done then
                leave messages;
            end if;
            if not writes and (json_type(item) = 'OBJECT'
                and json_length(json_remove(item, '$.topic', '$.payload', '$.payload_base64',
                    '$.content_type', '$.key', '$.headers', '$.deliver_after', '$.expires_at', '$.id')) = 0
                and concat_ws('', json_type(json_extract(item, '$.topic')),
                    json_type(json_extract(item, '$.payload_base64')),
                    json_type(json_extract(item, '$.content_type')), json_type(json_extract(item, '$.key')),
                    json_type(json_extract(item, '$.deliver_after')),
                    json_type(json_extract(item, '$.expires_at')), json_type(json_extract(item, '$.id')))
                    not regexp 'OBJECT|ARRAY') is not true
            then
                call outbox_reject(concat(place, 'expected an object with topic, payload[_base64], ',
                    'content_type, key, headers, deliver_after, expires_at, id'));
            end if;
            set v_topic = json_unquote(nullif(concat(json_extract(item, '$.topic')), 'null')),
                v_payload = if(json_contains_path(item, 'one', '$.payload_base64'),
                    from_base64(json_unquote(nullif(concat(json_extract(item, '$.payload_base64')), 'null'))),
                    cast(concat(json_extract(item, '$.payload')) as binary)),
                v_type = json_unquote(nullif(concat(json_extract(item, '$.content_type')), 'null')),
                v_key = json_unquote(nullif(concat(json_extract(item, '$.key')), 'null')),
                v_headers = nullif(concat(json_extract(item, '$.headers')), 'null'),
                v_after = json_unquote(nullif(concat(json_extract(item, '$.deliver_after')), 'null')),
                v_expires = json_unquote(nullif(concat(json_extract(item, '$.expires_at')), 'null')),
                v_id = json_unquote(nullif(concat(json_extract(item, '$.id')), 'null'));
            if writes then
                call outbox_enqueue_bytes(v_topic, v_payload, v_type, v_key, v_headers, v_after,
                                          v_expires, v_id);
            elseif json_contains_path(item, 'one', '$.payload_base64')
                   and (v_payload is null or json_contains_path(item, 'one', '$.payload'))
            then
                call outbox_reject(concat(place, 'payload_base64 must be Base64, and replaces payload'));
            else
                call outbox_check_message(place, v_topic, v_payload, v_type, v_key, v_headers,
                                          v_after, v_expires, v_id);
            end if;
        end loop;
        close items;
        if writes then
            leave passes;
        end if;
        select max(strict) into any_strict from outbox_topic;
        if any_strict then
            open strict_keys;
            locks: loop
                set done = false;
                fetch strict_keys into v_hash;
                if done then
                    leave locks;
                end if;
                insert into outbox_strict_key (hash, created_at) values (v_hash, utc_timestamp(6))
                    on duplicate key update hash = hash;
            end loop;
            close strict_keys;
        end if;
        set writes = true;
    end loop;
end$$
insert ignore into outbox_migrations values (2, 'enqueue', false,
    '2db0d67cbb82bb176e1c9210a4934b72bc9acc1d5870ab5edb4ebfd568652480c77b7769db4aca48830f82772aeb78e8',
    utc_timestamp(6))$$
create table if not exists outbox_run (
    seq_block    bigint      not null,
    first_seq    bigint      not null,
    last_seq     bigint      not null,
    first_n      bigint      not null,
    last_n       bigint      not null,
    -- Unlike a message's created_at, it grows with seq.
    sequenced_at datetime(6) not null,
    primary key (seq_block, first_seq),
    key first_n (first_n)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_head (
    one            tinyint    not null primary key,
    last_seq       bigint     not null default 0,
    -- Grows with every change of the sequencer's state.
    version        bigint     not null default 0,
    high_n         bigint     not null default 0,
    -- The id at high_n, and the time of the last run. They reveal a truncated message table.
    high_id        binary(16),
    sequenced_at   datetime(6),
    -- A change of routes locks this row and replaces this value, so a relay that sees a seq also
    -- sees the routes for it.
    routes_version binary(16) not null default '',
    -- A JSON array of [first number, last number, microseconds since 1970], or null.
    gaps           longblob
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_store (
    one     tinyint       not null primary key,
    history varbinary(36),
    home    blob,
    -- A relay increments it to flush what other relays committed.
    flushes bigint        not null default 0,
    -- The sweep continues after this number.
    swept_n bigint        not null default 0
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_lock (
    name varbinary(16) not null primary key
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_destination (
    name            varbinary(63) not null primary key,
    -- The order of creation.
    id              bigint        not null auto_increment unique,
    -- As it was declared, in JSON.
    config          mediumblob    not null,
    paused          bool          not null,
    control_version bigint        not null default 1,
    -- The name by which brokers fence relays and drop duplicates. A rename does not change it.
    publisher       varbinary(80) not null,
    -- The id and the address of the broker log, if the broker is a local directory.
    log_id          binary(16),
    log_address     mediumblob,
    -- The result of the last scheduled reconciliation, in JSON.
    reconciled      blob
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_former_name (
    name       varbinary(63) not null primary key,
    epoch      bigint        not null,
    -- Null if the destination was removed.
    renamed_to varbinary(63),
    foreign key (renamed_to) references outbox_destination (name) on update cascade on delete set null
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_route (
    id          bigint         not null auto_increment primary key,
    destination varbinary(63)  not null,
    pattern     varbinary(249) not null,
    from_seq    bigint         not null,
    to_seq      bigint,
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_unrouted (
    topic     varbinary(249) not null primary key,
    messages  bigint         not null,
    first_seq bigint         not null,
    last_seq  bigint         not null
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_relay (
    instance varbinary(255) not null primary key,
    beat     bigint         not null,
    beat_at  datetime(6)    not null,
    report   longblob
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_lease (
    destination varbinary(63) not null primary key,
    owner       varbinary(255),
    epoch       bigint        not null,
    changed_at  datetime(6)   not null,
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_progress (
    destination varbinary(63) not null primary key,
    start_seq   bigint        not null,
    cursor_seq  bigint        not null,
    settled_at  datetime(6)   not null,
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_progress_history (
    destination varbinary(63) not null,
    settled_at  datetime(6)   not null,
    cursor_seq  bigint        not null,
    primary key (destination, settled_at),
    key settled_at (settled_at),
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_sent_late (
    destination varbinary(63) not null,
    seq         bigint        not null,
    sent_at     datetime(6)   not null,
    primary key (destination, seq),
    key sent_at (sent_at),
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_delivery (
    destination  varbinary(63)   not null,
    seq          bigint          not null,
    topic        varbinary(747)  not null,
    message_key  varbinary(1536),
    state        varbinary(16)   not null,
    attempts     bigint          not null,
    next_attempt datetime(6),
    last_error   varbinary(1024),
    redelivery   bigint          not null,
    blocks_key   bool            not null,
    updated_at   datetime(6)     not null,
    primary key (destination, seq),
    key due (destination, next_attempt, seq),
    key of_key (destination, topic, message_key, seq),
    key of_state (destination, state, seq),
    key seq (seq, destination),
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_parked_key (
    destination varbinary(63)   not null,
    topic       varbinary(747)  not null,
    message_key varbinary(1536) not null,
    from_seq    bigint          not null,
    primary key (destination, topic, message_key),
    key of_key (topic, message_key),
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_request (
    id          bigint        not null auto_increment primary key,
    destination varbinary(63) not null,
    action      varbinary(16) not null,
    messages    int           not null,
    -- Messages per second, or null for no limit.
    rate        int,
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_request_message (
    request bigint not null,
    seq     bigint not null,
    primary key (request, seq),
    key seq (seq),
    foreign key (request) references outbox_request (id) on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_edited (
    destination varbinary(63)  not null,
    seq         bigint         not null,
    edited_at   datetime(6)    not null,
    edited_by   varbinary(400) not null,
    headers     mediumblob     not null,
    payload     mediumblob     not null,
    primary key (destination, seq),
    key seq (seq),
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_attempt (
    destination varbinary(63)   not null,
    seq         bigint          not null,
    redelivery  bigint          not null,
    number      bigint          not null,
    failed_at   datetime(6)     not null,
    error       varbinary(1024) not null,
    primary key (destination, seq, redelivery, number),
    key failed_at (failed_at),
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_sample (
    minute  datetime(6) not null primary key,
    figures longblob    not null
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_import (
    source_hash binary(32) not null primary key,
    source      longblob   not null,
    position    bigint     not null
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_audit (
    id         bigint         not null auto_increment primary key,
    decided_at datetime(6)    not null,
    -- user@host, as the server authenticated it.
    login      varbinary(400) not null,
    -- The dashboard's user.
    actor      blob,
    action     varbinary(32)  not null,
    subject    blob           not null,
    messages   bigint         not null,
    key decided_at (decided_at)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_prepared (
    id            binary(16)     not null primary key,
    client        varbinary(255) not null,
    state         varbinary(16)  not null default 'prepared',
    digest        binary(16)     not null,
    prepared_at   datetime(6)    not null,
    decided_at    datetime(6),
    checks        bigint         not null default 0,
    next_check    datetime(6)    not null,
    last_answer   varbinary(1024),
    overdue       bool           not null default false,
    topic         varbinary(249) not null,
    message_key   varbinary(512),
    content_type  varbinary(127) not null,
    deliver_after datetime(6),
    expires_at    datetime(6),
    headers       mediumblob,
    payload       mediumblob     not null,
    key undecided (state, client, next_check),
    key decided_at (decided_at)
) engine = InnoDB row_format = dynamic$$
insert ignore into outbox_head (one) values (1)$$
insert ignore into outbox_store (one) values (1)$$
insert ignore into outbox_lock (name) values ('operator'), ('unrouted')$$
create procedure if not exists outbox_sequence(
    p_version bigint, p_runs longtext character set ascii, p_last_seq bigint, p_high_n bigint,
    p_gaps longblob)
begin
    declare found_version, found_seq, passed bigint;
    declare v_id binary(16);
    declare exit handler for sqlexception begin rollback; resignal; end;
    -- The definer may be allowed to write on a read-only server.
    if concat(@@read_only) not in ('0', 'OFF') then
        signal sqlstate 'HY000' set mysql_errno = 1290, message_text = 'the server is read-only';
    end if;
    set transaction isolation level read committed;
    start transaction;
    select version, last_seq into found_version, found_seq from outbox_head where one = 1 for update;
    select max(cursor_seq), (select id from outbox_message where n = p_high_n) into passed, v_id
      from outbox_progress;
    if passed > found_seq then
        signal sqlstate '45002' set message_text = 'the message sequence moved backwards';
    end if;
    if found_version = p_version then
        insert into outbox_run (seq_block, first_seq, last_seq, first_n, last_n, sequenced_at)
        select j.first_seq div 64, j.first_seq, j.last_seq, j.first_n,
               j.first_n + j.last_seq - j.first_seq, utc_timestamp(6)
          from json_table(p_runs, '$[*]' columns (first_seq bigint path '$[0]',
                   last_seq bigint path '$[1]', first_n bigint path '$[2]')) j;
        update outbox_head
           set high_id = if(p_high_n = high_n, high_id, v_id), high_n = p_high_n,
               sequenced_at = if(p_last_seq = found_seq, sequenced_at, utc_timestamp(6)),
               last_seq = p_last_seq, version = p_version + 1, gaps = p_gaps
         where one = 1;
    end if;
    commit;
    select found_version = p_version as written;
end$$
create procedure if not exists outbox_settle(
    p_destination varbinary(63), p_owner varbinary(255), p_epoch bigint, p_history varbinary(36),
    p_read_seq bigint, p_read_id binary(16), p_through bigint,
    p_requests longtext character set ascii)
begin
    declare held, same_history, same_messages bool;
    declare old_cursor bigint;
    declare old_time, kept_time datetime(6);
    declare exit handler for sqlexception begin rollback; resignal; end;
    -- Operators lock the destination first too.
    select count(*) into held from outbox_destination where name = p_destination lock in share mode;
    select count(*) into held from outbox_lease
     where destination = p_destination and owner = p_owner and epoch = p_epoch for update;
    select s.history <=> p_history and concat(@@read_only) in ('0', 'OFF'),
           h.last_seq >= greatest(p_read_seq, p_through) and coalesce(m.id = p_read_id, true),
           p.cursor_seq, p.settled_at,
           (select max(settled_at) from outbox_progress_history where destination = p_destination)
      into same_history, same_messages, old_cursor, old_time, kept_time
      from outbox_head h join outbox_store s on s.one = h.one
           left join outbox_run r
             on r.seq_block = p_read_seq div 64 and p_read_seq between r.first_seq and r.last_seq
           left join outbox_message m on m.n = r.first_n + p_read_seq - r.first_seq
           left join outbox_progress p on p.destination = p_destination
     where h.one = 1;
    if not held then
        signal sqlstate '45001' set message_text = 'the lease was lost';
    elseif same_history is not true then
        signal sqlstate '45003' set message_text = 'the server has changed, or is read-only';
    elseif not same_messages then
        signal sqlstate '45002' set message_text = 'the message sequence moved backwards';
    end if;
    if p_requests <> '[]' then
        delete r from json_table(p_requests, '$[*]' columns (id bigint path '$')) j
               straight_join outbox_request r force index (primary) on r.id = j.id
         where r.destination = p_destination;
        if row_count() <> json_length(p_requests) then
            signal sqlstate '45004'
                set message_text = 'an operator request was cancelled in the meantime';
        end if;
    end if;
    if p_through > old_cursor then
        if (kept_time > utc_timestamp(6) - interval 10 second or kept_time >= old_time) is not true then
            insert into outbox_progress_history (destination, settled_at, cursor_seq)
            values (p_destination, old_time, old_cursor);
        end if;
        update outbox_progress set cursor_seq = p_through, settled_at = utc_timestamp(6)
         where destination = p_destination;
    end if;
end$$
create procedure if not exists outbox_prune(from_seq bigint, to_seq bigint, p_before datetime(6))
begin
    declare victims longtext character set ascii;
    declare locked, passed, deleted bigint;
    declare exit handler for sqlexception begin rollback; resignal; end;
    if concat(@@read_only) not in ('0', 'OFF') then
        signal sqlstate 'HY000' set mysql_errno = 1290, message_text = 'the server is read-only';
    end if;
    -- MariaDB's json_arrayagg stops at this length.
    set session group_concat_max_len = 1048576;
    set transaction isolation level read committed;
    start transaction;
    select count(*) into locked from outbox_lock where name = 'operator' for update skip locked;
    if locked then
        select least(min(cursor_seq), to_seq, from_seq + 9999) into passed from outbox_progress;
        -- One snapshot decides, because a settle replaces a request with a delivery record.
        select coalesce(json_arrayagg(json_array(m.n, m.n - r.first_n + r.first_seq)), '[]')
          into victims
          from outbox_run r force index (primary)
               straight_join outbox_message m force index (primary)
            on m.n between r.first_n and r.last_n
         where r.seq_block between from_seq div 64 and passed div 64
           and m.n - r.first_n + r.first_seq between from_seq and passed
           and m.created_at < p_before
           and (select count(*) from outbox_delivery d force index (seq)
                 where d.seq = m.n - r.first_n + r.first_seq and d.state <> 'discarded'
                   and (d.state = 'expired' and m.expires_at < p_before) is not true) = 0
           and (select count(*) from outbox_parked_key k
                 where k.topic = m.topic and k.message_key = m.message_key
                   and k.from_seq <= m.n - r.first_n + r.first_seq) = 0
           and (select count(*) from outbox_request_message q
                 where q.seq = m.n - r.first_n + r.first_seq) = 0;
        delete m from json_table(victims, '$[*]' columns (n bigint path '$[0]')) j
               straight_join outbox_message m force index (primary) on m.n = j.n;
        set deleted = row_count();
        delete d from json_table(victims, '$[*]' columns (seq bigint path '$[1]')) j
               straight_join outbox_delivery d force index (seq) on d.seq = j.seq;
        delete e from json_table(victims, '$[*]' columns (seq bigint path '$[1]')) j
               straight_join outbox_edited e force index (seq) on e.seq = j.seq;
        -- The runs without a message. An outer join would scan the message table for each run.
        select coalesce(json_arrayagg(first_seq), '[]') into victims from (
            select first_seq from (
                select first_seq, 0 as messages from outbox_run
                 where seq_block between from_seq div 64 and passed div 64 and last_seq <= passed
                union all
                select r.first_seq, 1
                  from outbox_run r force index (primary)
                       straight_join outbox_message m force index (primary)
                    on m.n between r.first_n and r.last_n
                 where r.seq_block between from_seq div 64 and passed div 64) both_lists
             group by first_seq having sum(messages) = 0) emptied;
        delete r from json_table(victims, '$[*]' columns (seq bigint path '$')) j
               straight_join outbox_run r force index (primary)
            on r.seq_block = j.seq div 64 and r.first_seq = j.seq;
    end if;
    commit;
    select deleted;
end$$
create procedure if not exists outbox_note_decision(
    p_action varbinary(32), p_subject blob, p_messages bigint, p_actor blob)
begin
    insert into outbox_audit (decided_at, login, actor, action, subject, messages)
    values (utc_timestamp(6), user(), p_actor, p_action, p_subject, p_messages);
end$$
create procedure if not exists outbox_prune_audit(p_before datetime(6))
begin
    delete from outbox_audit where decided_at < least(p_before, utc_timestamp(6) - interval 90 day)
     order by decided_at limit 10000;
end$$
create procedure if not exists outbox_recover(p_version bigint, emptied bool, keep varbinary(63))
begin
    declare found_version, found_seq, used, waiting bigint;
    if concat(@@read_only) not in ('0', 'OFF') then
        signal sqlstate 'HY000' set mysql_errno = 1290, message_text = 'the server is read-only';
    end if;
    select version, last_seq into found_version, found_seq from outbox_head where one = 1 for update;
    select greatest(coalesce((select max(cursor_seq) from outbox_progress), 0),
                    coalesce((select last_seq from outbox_run
                               order by seq_block desc, first_seq desc limit 1), 0),
                    coalesce((select max(seq) from outbox_delivery), 0)) into used;
    if found_version = p_version and (emptied or used > found_seq) then
        if emptied then
            delete from outbox_run;
            update outbox_head set high_n = 0, high_id = null, gaps = null where one = 1;
        else
            select coalesce(max(last_n), 0) into waiting from outbox_run;
            update outbox_head set high_n = greatest(high_n, waiting) where one = 1;
        end if;
        update outbox_head set last_seq = greatest(last_seq, used), version = version + 1
         where one = 1;
        -- The record of a missing message would block its key permanently.
        delete d from outbox_delivery d left join outbox_run r
            on r.seq_block = d.seq div 64 and d.seq between r.first_seq and r.last_seq
         where r.first_seq is null;
        if used > found_seq or row_count() > 0 then
            update outbox_lease set owner = null where not destination <=> keep;
            select count(*) into waiting from outbox_message
             where n > (select high_n from outbox_head where one = 1);
            call outbox_note_decision('recover', 'the store', waiting, null);
        end if;
    end if;
end$$
create procedure if not exists outbox_decide_prepared(
    p_client varbinary(255), p_id binary(16), p_verdict varbinary(16))
begin
    declare v_state, v_topic, v_payload, v_type, v_key, v_headers, v_after, v_expires longblob;
    declare continue handler for not found set v_state = null;
    select state, topic, payload, content_type, message_key, headers, deliver_after, expires_at
      into v_state, v_topic, v_payload, v_type, v_key, v_headers, v_after, v_expires
      from outbox_prepared where id = p_id and client = p_client for update;
    if v_state = 'prepared' then
        if p_verdict = 'committed' then
            call outbox_enqueue_bytes(v_topic, v_payload, v_type, v_key, v_headers, v_after,
                                      v_expires, p_id);
        end if;
        set v_state = if(p_verdict = 'committed', 'committed', 'rolled_back');
        update outbox_prepared
           set state = v_state, payload = '', headers = null, decided_at = utc_timestamp(6)
         where id = p_id;
    end if;
    select v_state as state;
end$$
insert ignore into outbox_migrations values (3, 'delivery', false,
    'd9262688d608025aa0189ff480201f99a6d99d744fb559de844d8ae0320780262cb873f55d256181ca41d44048b70049',
    utc_timestamp(6))$$
create table if not exists outbox_inbox_deferred (
    consumer         varbinary(63)  not null,
    lane             binary(16)     not null,
    position         bigint         not null,
    message_id       binary(16)     not null,
    copy             binary(16)     not null,
    record_partition int            not null,
    record_offset    bigint         not null,
    record_key       longblob,
    payload          longblob       not null,
    envelope         longblob       not null,
    created_at       datetime(6)    not null,
    attempts         int            not null,
    crashes          int            not null,
    alone            bool           not null,
    blocked          bool           not null,
    due_at           datetime(6),
    error            blob,
    login            varbinary(512) not null,
    primary key (consumer, lane, position),
    unique key message (consumer, message_id),
    key due (consumer, due_at)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_inbox_final (
    consumer   varbinary(63) not null,
    message_id binary(16)    not null,
    copy       binary(16)    not null,
    primary key (consumer, message_id, copy)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_inbox_started (
    consumer    varbinary(63) not null,
    message_id  binary(16)    not null,
    run         varbinary(36) not null,
    alone       bool          not null,
    interrupted tinyint       not null,
    started_at  datetime(6)   not null,
    primary key (consumer, message_id)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_inbox_process (
    consumer   varbinary(63) not null,
    instance   varbinary(63) not null,
    running    bool          not null,
    restarts   int           not null,
    crashed_at datetime(6),
    lost       bigint        not null,
    lost_at    datetime(6),
    seen_at    datetime(6)   not null,
    primary key (consumer, instance)
) engine = InnoDB row_format = dynamic$$
insert ignore into outbox_inbox_final
select consumer, message_id, unhex(left(sha2(concat(payload, x'0a', cast(coalesce(json_unquote(
           json_extract(convert(headers using utf8mb4), '$."outbox-redelivery"')), '') as binary),
           x'0a'), 256), 32))
  from outbox_inbox_dead where length(message_id) = 16$$
create procedure if not exists outbox_inbox_login(out login varbinary(512))
begin
    set login = left(user(), char_length(user()) - char_length(substring_index(user(), '@', -1)) - 1);
end$$
create procedure if not exists outbox_inbox_check(p_consumer longblob)
begin
    declare me, other varbinary(512);
    call outbox_check_consumer(p_consumer);
    -- The user may be exempt from read_only, but a replica is no place for an inbox.
    if concat(@@global.read_only) not in ('0', 'OFF') or @@global.innodb_read_only then
        signal sqlstate '25006' set mysql_errno = 1836,
            message_text = 'the database is read-only. Hint: connect to the primary';
    end if;
    call outbox_inbox_login(me);
    select min(login) into other
      from (select login from outbox_inbox_deferred where consumer = p_consumer limit 1000) d
     where login <> me;
    select convert(concat('messages that the login ', other, ' deferred cannot be read by ', me,
        '. Hint: as the owner, run: update outbox_inbox_deferred set login = ', quote(me),
        ' where consumer = ', quote(p_consumer)) using utf8mb4) as warning;
end$$
create procedure if not exists outbox_inbox_identify(
    p_consumer longblob, p_id longblob, p_created_ms bigint)
begin
    declare other binary(16);
    declare seen int;
    declare known datetime(6);
    call outbox_check_consumer(p_consumer);
    call outbox_parse_id('id', p_id);
    set other = unhex(left(sha2(concat(lower(hex(p_id)), p_created_ms), 256), 32));
    select (select count(*) from outbox_inbox where consumer = p_consumer and message_id = other)
         + (select count(*) from outbox_inbox_deferred where consumer = p_consumer and message_id = other)
         + (select count(*) from outbox_inbox_final where consumer = p_consumer and message_id = other),
           coalesce(
               (select accepted_at from outbox_inbox where consumer = p_consumer and message_id = p_id),
               (select created_at from outbox_inbox_deferred
                 where consumer = p_consumer and message_id = p_id),
               utc_timestamp(6))
      into seen, known;
    select lower(hex(if(
        seen > 0 or p_created_ms > timestampdiff(microsecond, '1970-01-01', known) div 1000,
        other, p_id))) as id;
end$$
create procedure if not exists outbox_inbox_start(
    p_consumer longblob, p_references longblob, p_run longblob, p_alone bool)
begin
    declare place int default 1;
    call outbox_check_consumer(p_consumer);
    while place < length(p_references) do
        -- Assignments see the ones before them, so `interrupted` comes first.
        insert into outbox_inbox_started
        values (p_consumer, unhex(substring(p_references, place, 32)), p_run, p_alone, 0,
                utc_timestamp(6))
            on duplicate key update
            interrupted = greatest(interrupted, if(run = p_run, 0, if(alone, 2, 1))),
            run = p_run, alone = p_alone, started_at = utc_timestamp(6);
        set place = place + 96;
    end while;
end$$
create procedure if not exists outbox_inbox_drop_letters(
    p_consumer varbinary(63), p_id binary(16), p_topic longblob, p_partition bigint, p_offset bigint)
begin
    declare letter bigint default 0;
    while letter is not null do
        select min(id) into letter from outbox_inbox_dead
         where consumer = p_consumer and message_id = p_id and id > letter
           and (locate('"outbox-blocks-key"', headers) > 0
                or topic = p_topic and record_partition = p_partition and record_offset = p_offset);
        if letter is not null then
            delete from outbox_inbox_dead where id = letter;
        end if;
    end while;
end$$
create procedure if not exists outbox_inbox_claim_one(
    p_consumer varbinary(63), p_id binary(16), p_copy binary(16), p_lane binary(16), p_attempts int,
    p_started bool, p_follows bool, p_now datetime(6), out verdict char(1) character set ascii)
comment 'revised'
claim: begin
    declare own_lane, store_lane binary(16);
    declare own_position, first_position bigint;
    -- The envelope is read only if the row is in its key's lane without a store.
    declare own_key, own_envelope longblob;
    declare own_blocked, is_applied, is_final, interruption int;
    declare continue handler for not found begin end;
    declare continue handler for 1062 set verdict = 'd';
    if p_started then
        select interrupted into interruption from outbox_inbox_started
         where consumer = p_consumer and message_id = p_id;
    end if;
    select lane, position, blocked into own_lane, own_position, own_blocked
      from outbox_inbox_deferred where consumer = p_consumer and message_id = p_id;
    if p_attempts is null then
        select (select count(*) from outbox_inbox where consumer = p_consumer and message_id = p_id),
               (select count(*) from outbox_inbox_final
                 where consumer = p_consumer and message_id = p_id and copy = p_copy)
          into is_applied, is_final;
        set verdict = case when is_applied then 'd' when is_final then 'f'
                           when not own_blocked then 'w' end;
    else
        set own_blocked = null;
        if own_position is not null then
            select blocked, record_key, if(lane = unhex(left(sha2(record_key, 256), 32)), envelope, null)
              into own_blocked, own_key, own_envelope from outbox_inbox_deferred
             where consumer = p_consumer and lane = own_lane and position = own_position
               and message_id = p_id and attempts = p_attempts
               and (trouble > 1 and not alone and due_at > utc_timestamp(6)) is not true
               for update skip locked;
        end if;
        if (not own_blocked) is not true then
            set verdict = 'w';
            -- A fetch may hold the row. The attempt does not run, so a later crash must not count.
            if interruption = 0 then
                delete from outbox_inbox_started where consumer = p_consumer and message_id = p_id;
            end if;
            leave claim;
        end if;
    end if;
    if verdict is null then
        if own_lane is null and p_lane <> p_id then
            -- A broker's reference names no store. The lanes of a key start with the same 8 bytes.
            select position into first_position from outbox_inbox_deferred force index (primary)
             where consumer = p_consumer and lane between rpad(left(p_lane, 8), 16, x'00')
                                                      and rpad(left(p_lane, 8), 16, x'ff')
             order by consumer, lane, position limit 1;
        else
            select min(position) into first_position from outbox_inbox_deferred
             where consumer = p_consumer and lane = coalesce(own_lane, p_lane);
        end if;
        if locate('outbox-store', own_envelope) > 0 then
            -- It follows the rows in its store's own lane: see outbox_inbox_open_lane.
            call outbox_inbox_store_lane(own_key, own_envelope, '$.headers."outbox-store"', store_lane);
            select p_follows or min(position) is not null into p_follows from outbox_inbox_deferred
             where consumer = p_consumer and lane = store_lane;
        end if;
        if p_follows or first_position < coalesce(own_position, 9223372036854775807) then
            set verdict = if(p_attempts is null, 's', 'w');
            if verdict = 'w' and interruption is not null then
                delete from outbox_inbox_started where consumer = p_consumer and message_id = p_id;
            end if;
            leave claim;
        elseif interruption > 0 then
            set verdict = 's';
            leave claim;
        end if;
        set verdict = 'a';
        insert into outbox_inbox (consumer, message_id, accepted_at) values (p_consumer, p_id, p_now);
        if own_position is not null then
            delete d from outbox_inbox_deferred d force index (primary)
             where consumer = p_consumer and lane = own_lane and position = own_position
               and message_id = p_id;
            call outbox_inbox_drop_letters(p_consumer, p_id, null, null, null);
        end if;
        if own_blocked then
            select min(position) into first_position from outbox_inbox_deferred
             where consumer = p_consumer and lane = own_lane;
            update outbox_inbox_deferred set changed_at = utc_timestamp()
             where consumer = p_consumer and lane = own_lane and position = first_position;
        end if;
    end if;
    if interruption = 0 or interruption > 0 and verdict <> 'w' then
        delete from outbox_inbox_started where consumer = p_consumer and message_id = p_id;
    end if;
end$$
create procedure if not exists outbox_inbox_claim(
    p_consumer longblob, p_references longblob, p_attempts int, p_started bool, p_timeout_ms bigint)
begin
    declare accepted datetime(6) default utc_timestamp(6);
    declare place int default 1;
    declare verdicts, stored_lanes longtext character set ascii default '';
    declare verdict char(1) character set ascii;
    declare is_plain bool default false;
    declare continue handler for 1062 set verdict = 'd';
    if (length(p_consumer) between 1 and 63 and length(p_references) > 0
        and length(p_references) % 96 = 0) is not true
    then
        call outbox_check_consumer(p_consumer);
        call outbox_reject('a reference has 96 hex digits');
    end if;
    if p_attempts is null and not p_started then
        select not exists (select 1 from outbox_inbox_deferred where consumer = p_consumer)
               and not exists (select 1 from outbox_inbox_final where consumer = p_consumer)
          into is_plain;
    end if;
    while place < length(p_references) do
        if is_plain then
            set verdict = 'a';
            insert into outbox_inbox (consumer, message_id, accepted_at)
            values (p_consumer, unhex(substring(p_references, place, 32)), accepted);
        else
            call outbox_inbox_claim_one(
                p_consumer, unhex(substring(p_references, place, 32)),
                unhex(substring(p_references, place + 32, 32)),
                unhex(substring(p_references, place + 64, 32)), p_attempts, p_started,
                locate(substring(p_references, place + 64, 32), cast(stored_lanes as binary)) > 0,
                accepted, verdict);
            if verdict = 's' then
                set stored_lanes = concat(stored_lanes, ' ', substring(p_references, place + 64, 32));
            end if;
        end if;
        set verdicts = concat(verdicts, verdict), place = place + 96;
    end while;
    -- Only the loss of a savepoint shows that a transaction has ended.
    savepoint outbox_claim;
    select concat(verdicts, ' ', timestampdiff(microsecond, '1970-01-01', accepted)) as verdicts;
end$$
create procedure if not exists outbox_inbox_verify(p_ticket longblob)
begin
    declare exit handler for 1305
        signal sqlstate '2D000' set message_text = 'the handler ended its transaction';
    release savepoint outbox_claim;
end$$
create procedure if not exists outbox_inbox_defer(
    p_consumer longblob, p_reference longblob, p_topic longblob, p_partition bigint, p_offset bigint,
    p_key longblob, p_payload longblob, p_content_type longblob, p_headers longblob,
    p_envelope longblob, p_created_ms bigint, p_attempts int, p_error longblob, p_retry_ms bigint,
    p_ticket longblob, p_max_attempts int, p_max_pending int, p_block_key bool)
begin
    declare crashes_max int default 3;
    declare its_id binary(16) default unhex(substring(p_reference, 1, 32));
    declare its_copy binary(16) default unhex(substring(p_reference, 33, 32));
    declare its_lane binary(16) default unhex(substring(p_reference, 65, 32));
    declare blocks bool default p_block_key and p_key is not null;
    declare failures int default coalesce(p_attempts, 0) + (p_error is not null);
    declare outcome varchar(7) character set ascii default 'done';
    declare is_committed bool;
    declare accepted, due datetime(6);
    declare own_lane binary(16);
    declare own_position, place bigint;
    declare own_attempts, own_crashes, own_blocked, interruption, crashed, matches int;
    declare problem longblob;
    declare me varbinary(512);
    declare continue handler for not found begin end;
    call outbox_check_consumer(p_consumer);
    work: begin
        -- The lock waits for another process that is applying the message.
        select accepted_at into accepted from outbox_inbox
         where consumer = p_consumer and message_id = its_id lock in share mode;
        select lane, position into own_lane, own_position from outbox_inbox_deferred
         where consumer = p_consumer and message_id = its_id;
        if own_position is not null then
            select attempts, crashes, blocked into own_attempts, own_crashes, own_blocked
              from outbox_inbox_deferred
             where consumer = p_consumer and lane = own_lane and position = own_position
               and message_id = its_id
               for update;
            if own_blocked is null then
                set own_position = null, own_lane = null;
            end if;
        end if;
        set is_committed = coalesce(
            cast(timestampdiff(microsecond, '1970-01-01', accepted) as binary) = p_ticket, false);
        if own_position is null and not is_committed and p_attempts is null and p_error is not null
           and p_retry_ms is not null and failures < p_max_attempts
        then
            select count(*) into matches
              from (select 1 from outbox_inbox_deferred force index (due)
                     where consumer = p_consumer and due_at is not null limit p_max_pending) retrying;
            if matches >= p_max_pending then
                set outcome = 'full';
                leave work;
            end if;
        end if;

        select count(*) into matches from outbox_inbox_final
         where consumer = p_consumer and message_id = its_id and copy = its_copy;
        if matches > 0 then
            leave work;
        elseif is_committed then
            delete from outbox_inbox where consumer = p_consumer and message_id = its_id;
        elseif accepted is not null then
            if own_position is not null then
                delete from outbox_inbox_deferred
                 where consumer = p_consumer and lane = own_lane and position = own_position;
            end if;
            leave work;
        elseif not (p_attempts <=> if(not own_blocked, own_attempts, null)) then
            leave work;
        end if;

        select interrupted into interruption from outbox_inbox_started
         where consumer = p_consumer and message_id = its_id;
        if interruption is not null then
            delete from outbox_inbox_started where consumer = p_consumer and message_id = its_id;
        end if;
        set interruption = if(p_error is null, coalesce(interruption, 0), 0);
        set crashed = if(not own_blocked, own_crashes, 0) + (interruption = 2);
        set problem = left(case
            when is_committed then concat('the handler ended its transaction with a commit, so part ',
                'of its effect may be stored. Hint: leave commit and rollback to the consumer, and ',
                'run no DDL. It reported: ', p_error)
            when interruption > 0 then 'the process ended while its handler ran'
            else p_error end, 4096);
        set outcome = if(
            is_committed or p_error is not null and (p_retry_ms is null or failures >= p_max_attempts)
            or interruption = 2 and (crashed >= crashes_max or failures + crashed >= p_max_attempts),
            'dead', 'waiting');

        if outcome = 'dead' then
            set p_headers = coalesce(p_headers, '{}');
            if json_valid(convert(p_headers using utf8mb4)) then
                set p_headers = if(blocks,
                    json_set(convert(p_headers using utf8mb4), '$."outbox-blocks-key"', 'true'),
                    json_remove(convert(p_headers using utf8mb4), '$."outbox-blocks-key"'));
            end if;
            call outbox_inbox_drop_letters(p_consumer, its_id, p_topic, p_partition, p_offset);
            call outbox_dead_letter(p_consumer, its_id, p_topic, p_partition, p_offset, p_key,
                p_payload, p_content_type, p_headers, failures + crashed, problem);
            insert into outbox_inbox_final values (p_consumer, its_id, its_copy);
            if not blocks then
                if own_position is not null then
                    delete from outbox_inbox_deferred
                     where consumer = p_consumer and lane = own_lane and position = own_position;
                end if;
                leave work;
            end if;
            set p_key = null, p_payload = '', p_envelope = '';
        elseif p_error is not null or interruption > 0 then
            set due = utc_timestamp(6)
                + interval if(p_error is null, 1000, least(p_retry_ms, 1000000000000)) * 1000 microsecond;
        end if;

        call outbox_inbox_login(me);
        if own_position is null then
            select coalesce(if(is_committed, min(position) - 1, max(position) + 1), 0) into place
              from outbox_inbox_deferred where consumer = p_consumer and lane = its_lane;
            insert into outbox_inbox_deferred
            values (p_consumer, its_lane, place, its_id, its_copy, p_partition, p_offset, p_key,
                    coalesce(p_payload, ''), p_envelope,
                    cast('1970-01-01' as datetime(6))
                        + interval greatest(0, least(p_created_ms, 200000000000000)) * 1000 microsecond,
                    failures, crashed, interruption > 0, outcome = 'dead', due, problem, me);
        else
            update outbox_inbox_deferred
               set copy = its_copy, record_partition = p_partition, record_offset = p_offset,
                   record_key = p_key, payload = coalesce(p_payload, ''), envelope = p_envelope,
                   attempts = failures, crashes = crashed, alone = interruption > 0,
                   blocked = outcome = 'dead', due_at = due, error = problem, login = me
             where consumer = p_consumer and lane = own_lane and position = own_position;
        end if;
    end work;
    select outcome, failures + crashed as attempts, problem as error;
end$$
create procedure if not exists outbox_inbox_due(p_consumer longblob)
begin
    declare first_lane binary(16) default unhex(left(sha2(concat(rand(), uuid()), 256), 32));
    declare last_lane, next_lane varbinary(16) default first_lane;
    declare wrapped bool default false;
    declare room_rows int default 256;
    declare room_bytes bigint default 16777216;
    declare head, next_position, size bigint;
    declare head_id binary(16);
    declare head_alone, head_blocked, matches, taken int;
    declare head_due datetime(6);
    declare me varbinary(512);
    declare chosen longtext character set ascii default '';
    declare continue handler for not found begin end;
    call outbox_check_consumer(p_consumer);
    call outbox_inbox_login(me);
    lanes: while room_rows > 0 and room_bytes > 0 do
        set next_lane = null;
        select lane, position, message_id, alone, blocked, due_at
          into next_lane, head, head_id, head_alone, head_blocked, head_due
          from outbox_inbox_deferred force index (primary)
         where consumer = p_consumer and lane > last_lane order by lane, position limit 1;
        if next_lane is null and not wrapped then
            set wrapped = true, last_lane = '';
            iterate lanes;
        elseif next_lane is null or wrapped and next_lane > first_lane then
            leave lanes;
        end if;
        set last_lane = next_lane, matches = 0;
        if head_blocked then
            select count(*) into matches from outbox_inbox_dead
             where consumer = p_consumer and message_id = head_id
               and (select count(*) from outbox_inbox i
                     where i.consumer = p_consumer and i.message_id = head_id) = 0;
        end if;
        if matches > 0 or head_due > utc_timestamp(6) then
            iterate lanes;
        end if;
        select 1 into matches from outbox_inbox_deferred
         where consumer = p_consumer and lane = last_lane and position = head and message_id = head_id
           and blocked = head_blocked and due_at <=> head_due
           for update skip locked;
        if matches = 0 then
            iterate lanes;
        elseif head_blocked then
            delete from outbox_inbox_deferred
             where consumer = p_consumer and lane = last_lane and position = head;
            iterate lanes;
        elseif head_alone then
            update outbox_inbox_deferred set due_at = utc_timestamp(6) + interval 2 second
             where consumer = p_consumer and lane = last_lane and position = head;
        end if;
        set next_position = head, taken = 0;
        followers: while room_rows > 0 and room_bytes > 0 and taken < if(head_due is null, 64, 1) do
            set size = null;
            select position, if(not blocked and login = me and (position = head or due_at is null),
                                length(payload) + length(envelope), null)
              into next_position, size
              from outbox_inbox_deferred force index (primary)
             where consumer = p_consumer and lane = last_lane and position >= next_position
             order by position limit 1;
            if size is null then
                leave followers;
            end if;
            set chosen = concat(chosen, ',["', hex(last_lane), '",', next_position, ']'),
                next_position = next_position + 1, taken = taken + 1, room_rows = room_rows - 1,
                room_bytes = room_bytes - size;
        end while;
    end while;
    select lower(hex(concat(d.message_id, d.copy, d.lane))) as reference, d.attempts, d.alone,
           d.record_partition as `partition`, d.record_offset as `offset`, d.record_key as `key`,
           d.payload, d.envelope
      from json_table(concat('[', substring(chosen, 2), ']'), '$[*]' columns (
               n for ordinality, lane char(32) character set ascii path '$[0]',
               position bigint path '$[1]')) c
           straight_join outbox_inbox_deferred d force index (primary)
        on d.consumer = p_consumer and d.lane = unhex(c.lane) and d.position = c.position
     order by c.n;
end$$
create procedure if not exists outbox_inbox_heartbeat(
    p_consumer longblob, p_instance longblob, p_event longblob, p_lost bigint)
begin
    declare other varbinary(63);
    declare inherited int default 0;
    declare stale binary(16);
    declare oldest datetime(6);
    declare continue handler for not found begin end;
    call outbox_check_consumer(p_consumer);
    if (p_event in ('start', 'alive', 'progress', 'stop') and length(p_instance) <= 63
        and p_lost >= 0) is not true
    then
        call outbox_reject('invalid event, instance or count');
    end if;
    -- Rows of other processes are changed one at a time by their key, so that no range is locked.
    select instance, restarts + 1 into other, inherited from outbox_inbox_process
     where consumer = p_consumer and instance <> p_instance and running
       and seen_at < utc_timestamp(6) - interval 1 minute
     order by restarts desc limit 1;
    if other is not null then
        update outbox_inbox_process
           set running = false, crashed_at = utc_timestamp(6),
               restarts = if(p_event = 'start', 0, restarts)
         where consumer = p_consumer and instance = other;
    end if;
    -- Assignments see the ones before them.
    insert into outbox_inbox_process
    values (p_consumer, p_instance, p_event <> 'stop', if(p_event = 'start', inherited, 0), null,
            p_lost, if(p_lost > 0, utc_timestamp(6), null), utc_timestamp(6))
        on duplicate key update
        restarts = case p_event when 'start' then greatest(restarts + running, inherited)
                                when 'alive' then restarts else 0 end,
        crashed_at = if(p_event = 'start' and running, utc_timestamp(6), crashed_at),
        lost = if(lost_at > utc_timestamp(6) - interval 1 day, lost, 0)
               + least(p_lost, 1000000000000000),
        lost_at = if(p_lost > 0, utc_timestamp(6), lost_at),
        running = p_event <> 'stop', seen_at = utc_timestamp(6);
    select min(instance) into other from outbox_inbox_process
     where consumer = p_consumer and not running and seen_at < utc_timestamp(6) - interval 1 day;
    if other is not null then
        delete from outbox_inbox_process where consumer = p_consumer and instance = other;
    end if;
    select min(message_id) into stale from outbox_inbox_started
     where consumer = p_consumer and started_at < utc_timestamp(6) - interval 1 day;
    if stale is not null then
        delete from outbox_inbox_started where consumer = p_consumer and message_id = stale;
    end if;
    if p_event = 'stop' then
        update outbox_inbox_consumer set waits_since = null
         where consumer = p_consumer and instance = p_instance;
    end if;
    select min(created_at) into oldest
      from ((select created_at from outbox_inbox_deferred force index (due)
              where consumer = p_consumer and due_at is not null limit 10000)
            union all
            (select created_at from outbox_inbox_deferred where consumer = p_consumer limit 1000)) d;
    if oldest is not null then
        update outbox_inbox_consumer set waits_since = least(coalesce(waits_since, oldest), oldest)
         where consumer = p_consumer and instance = p_instance;
    end if;
    select count(*) > 0 as careful from outbox_inbox_process
     where consumer = p_consumer and crashed_at > utc_timestamp(6) - interval 3 minute;
end$$
create table if not exists outbox_gap (
    first_n bigint not null primary key,
    last_n  bigint not null,
    -- Microseconds since 1970.
    since   bigint not null
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_advance(
    p_version bigint, p_last_run bigint, p_released longtext character set ascii,
    p_runs longtext character set ascii, p_newest datetime(6), p_last_seq bigint, p_high_n bigint,
    p_high_id binary(16), p_gaps longblob, p_closed longtext character set ascii,
    p_opened longtext character set ascii)
work: begin
    declare found_version, found_seq, passed, low, high bigint;
    declare is_same bool;
    declare i int default 0;
    declare stamp datetime(6);
    declare exit handler for sqlexception begin rollback; resignal; end;
    if p_version < 0 then
        select false as written;
        leave work;
    end if;
    -- The definer may be allowed to write on a read-only server.
    if concat(@@read_only) not in ('0', 'OFF') then
        signal sqlstate 'HY000' set mysql_errno = 1290, message_text = 'the server is read-only';
    end if;
    set transaction isolation level read committed;
    start transaction;
    select version, last_seq into found_version, found_seq from outbox_head where one = 1 for update;
    -- From here on, no table that this has read can be replaced or truncated.
    select max(cursor_seq),
           found_version <=> p_version
           and p_last_run = coalesce((select last_seq from outbox_run
                                       order by seq_block desc, first_seq desc limit 1), 0)
           and (p_high_id is null
                or p_high_id <=> (select id from outbox_message where n = p_high_n))
      into passed, is_same from outbox_progress;
    if passed > found_seq and p_runs <> '[]' then
        signal sqlstate '45002' set message_text = 'the message sequence moved backwards';
    end if;
    if is_same then
        while i < json_length(p_released) do
            set low = json_extract(p_released, concat('$[', i, '][0]')),
                high = json_extract(p_released, concat('$[', i, '][1]')), i = i + 1;
            insert into outbox_run (seq_block, first_seq, last_seq, first_n, last_n, sequenced_at)
            select seq_block, first_seq + high + 1 - first_n, last_seq, high + 1, last_n, sequenced_at
              from outbox_run where first_n between high - 64 and high and last_n > high;
            delete from outbox_run where first_n between low and high;
            update outbox_run set last_seq = first_seq + low - 1 - first_n, last_n = low - 1
             where first_n between low - 64 and low - 1 and last_n >= low;
        end while;
        set stamp = greatest(utc_timestamp(6), p_newest);
        insert into outbox_run (seq_block, first_seq, last_seq, first_n, last_n, sequenced_at)
        select j.first_seq div 64, j.first_seq, j.last_seq, j.first_n,
               j.first_n + j.last_seq - j.first_seq, stamp
          from json_table(p_runs, '$[*]' columns (first_seq bigint path '$[0]',
                   last_seq bigint path '$[1]', first_n bigint path '$[2]')) j;
        if p_closed is null then
            delete from outbox_gap;
        elseif p_closed <> '[]' then
            delete g from json_table(p_closed, '$[*]' columns (first_n bigint path '$')) j
                   straight_join outbox_gap g force index (primary) on g.first_n = j.first_n;
        end if;
        if p_opened <> '[]' then
            insert into outbox_gap (first_n, last_n, since)
            select j.first_n, j.last_n, j.since
              from json_table(p_opened, '$[*]' columns (first_n bigint path '$[0]',
                       last_n bigint path '$[1]', since bigint path '$[2]')) j;
        end if;
        update outbox_head
           set high_id = if(p_high_n = high_n, high_id, p_high_id), high_n = p_high_n,
               sequenced_at = coalesce(stamp, sequenced_at), last_seq = p_last_seq,
               version = p_version + 1, gaps = p_gaps
         where one = 1;
    end if;
    commit;
    select is_same as written;
end$$
create procedure if not exists outbox_note_recovery(
    is_failover bool, p_subject blob, p_messages bigint)
begin
    call outbox_note_decision(if(is_failover, 'failover', 'recover'), p_subject, p_messages, null);
end$$
create procedure if not exists outbox_restore_rows()
begin
    insert ignore into outbox_head (one) values (1);
    insert ignore into outbox_store (one) values (1);
    insert ignore into outbox_lock (name) values ('operator'), ('unrouted');
    insert ignore into outbox_lease (destination, epoch, changed_at)
    select d.name, coalesce((select epoch from outbox_former_name f where f.name = d.name), 0),
           utc_timestamp(6)
      from outbox_destination d
     where d.name not in (select destination from outbox_lease);
    insert ignore into outbox_progress (destination, start_seq, cursor_seq, settled_at)
    select name, start_seq, greatest(start_seq, recorded), utc_timestamp(6) from (
        select d.name,
               coalesce((select min(from_seq) - 1 from outbox_route where destination = d.name), 0)
                   as start_seq,
               coalesce((select max(cursor_seq) from outbox_progress_history
                          where destination = d.name
                            and cursor_seq <= (select last_seq from outbox_head)), 0) as recorded
          from outbox_destination d
         where d.name not in (select destination from outbox_progress)) lost;
end$$
create procedure if not exists outbox_delete_orphans()
begin
    delete d from outbox_delivery d
           left join outbox_run r
             on r.seq_block = d.seq div 64 and d.seq between r.first_seq and r.last_seq
           left join outbox_message m on m.n = r.first_n + d.seq - r.first_seq
     where m.n is null;
    select row_count() as deleted;
end$$
create procedure if not exists outbox_replication()
comment 'revised'
begin
    declare incoming, outgoing bigint;
    -- MySQL 9 fails while any session runs a statement with an emoji or a binary value.
    declare continue handler for 3854
        select count(case when user = 'system user' and command <> 'Daemon' then 1 end),
               count(case when command like 'Binlog Dump%' then 1 end)
          into incoming, outgoing from performance_schema.processlist;
    select count(case when user = 'system user' and command <> 'Daemon' then 1 end),
           count(case when command like 'Binlog Dump%' then 1 end)
      into incoming, outgoing from information_schema.processlist;
    select incoming, outgoing;
end$$
create procedure if not exists outbox_procedures()
begin
    select routine_name from information_schema.routines
     where routine_schema = database() and routine_name like 'outbox%';
end$$
create table if not exists outbox_capture (
    table_schema varbinary(192) not null,
    table_name   varbinary(192) not null,
    trigger_name varbinary(192) not null,
    backfilled   bool           not null,
    primary key (table_schema, table_name)
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_capture_headers(
    doc longtext character set utf8mb4, out every longtext character set utf8mb4,
    out valid longtext character set utf8mb4)
begin
    declare all_names, texts, name, entry longtext character set utf8mb4 collate utf8mb4_bin;
    declare i, bytes int default 0;
    set every = '{}', valid = '{}', all_names = json_keys(doc), texts = json_extract(doc, '$.*');
    while i < least(json_length(texts), 1000) do
        set name = json_unquote(json_extract(all_names, concat('$[', i, ']'))),
            entry = json_extract(texts, concat('$[', i, ']')),
            i = i + 1;
        if entry <> 'null' then
            set entry = if(left(entry, 1) = '"', json_unquote(entry), entry),
                every = json_merge_patch(every, json_object(name, entry));
            if name regexp '^[!-~]+\\z' and not instr(cast(entry as binary), x'00')
               and json_length(valid) < 63 and bytes + length(name) + length(entry) <= 15000
            then
                set valid = json_merge_patch(valid, json_object(name, entry)),
                    bytes = bytes + length(name) + length(entry);
            end if;
        end if;
    end while;
end$$
create procedure if not exists outbox_capture_row(
    p_source longblob, inout problem longblob, p_spare_topic longblob, p_topic longblob,
    p_payload longblob, p_content_type longblob, p_key longblob, p_headers_from longblob,
    p_headers longblob, p_deliver_after longblob, p_id longblob)
work: begin
    declare doc, every, valid longtext character set utf8mb4;
    declare cause varchar(512) character set utf8mb4;
    declare most int;
    set p_payload = coalesce(p_payload, '');
    if coalesce(p_headers_from, p_headers) is not null then
        begin
            declare continue handler for sqlexception, sqlwarning
                set problem = coalesce(problem, 'headers: not a JSON object'), doc = '{}';
            set doc = convert(coalesce(nullif(p_headers_from, 'null'), '{}') using utf8mb4);
            if (json_type(doc) = 'OBJECT') is not true then
                signal sqlstate '22023';
            end if;
        end;
        begin
            declare exit handler for sqlexception
                set problem = coalesce(problem, 'headers: not a JSON object of valid text');
            set doc = json_merge_patch(doc, convert(coalesce(p_headers, '{}') using utf8mb4));
            call outbox_capture_headers(doc, every, valid);
        end;
    end if;
    if length(p_payload) > 1048576 then
        call outbox_read_payload_limit(most);
        if length(p_payload) > most then
            set problem = coalesce(problem, concat('payload is longer than ', most, ' bytes'));
        end if;
        set problem = concat(problem, '. Only the payload''s first MiB is kept');
    end if;
    if problem is null then
        begin
            -- A message is checked before anything is written.
            declare exit handler for sqlstate '22023' begin
                get diagnostics condition 1 cause = message_text;
                set problem = coalesce(cause, 'the message exceeds a limit');
            end;
            call outbox_enqueue_bytes(p_topic, p_payload, p_content_type, p_key, nullif(every, '{}'),
                                      p_deliver_after, null, p_id);
            leave work;
        end;
    end if;
    if (length(p_topic) between 1 and 249 and p_topic not in ('.', '..')) is not true then
        set p_topic = p_spare_topic;
    end if;
    if length(p_key) > 512 then
        set p_key = left(convert(p_key using utf8mb4), 128);
    end if;
    begin
        declare exit handler for sqlexception set p_key = null;
        call outbox_check_text('key', p_key, 512);
    end;
    begin
        declare exit handler for sqlexception set p_content_type = 'application/octet-stream';
        call outbox_check_text('content_type', p_content_type, 127);
    end;
    set cause = regexp_replace(convert(concat(left(p_source, 200), ': ', left(problem, 250))
                                       using latin1) collate latin1_bin, '[^ -~]', '?');
    -- Relays that do not know the header take the message for expired, and do not send it.
    call outbox_enqueue_bytes(p_topic, left(p_payload, 1048576), p_content_type, p_key,
        json_set(coalesce(valid, '{}'), '$."outbox-capture-error"', cause), null,
        '1970-01-01 00:00:01', p_id);
end$$
create procedure if not exists outbox_captures()
begin
    declare v_schema, v_table, v_trigger varchar(64) character set utf8mb3;
    declare v_recorded, done bool default false;
    declare wanted cursor for
        select coalesce(nullif(c.table_schema, ''), cast(database() as binary)), c.table_name,
               c.trigger_name, true
          from outbox_capture c
        union all
        select cast(database() as binary), cast(t.event_object_table as binary), '', false
          from information_schema.triggers t
         where t.event_object_schema = database() and t.trigger_name like 'outbox\_capture\_%'
           and cast(t.event_object_table as binary)
               not in (select c.table_name from outbox_capture c where c.table_schema = '');
    declare continue handler for not found set done = true;
    open wanted;
    each_table: loop
        fetch wanted into v_schema, v_table, v_trigger, v_recorded;
        if done then
            leave each_table;
        end if;
        select v_schema, v_table, v_recorded, current_user(),
               (select json_arrayagg(c.column_name) from information_schema.columns c
                 where c.table_schema = v_schema and c.table_name = v_table),
               t.event_object_table, t.definer, t.action_statement
          from (select 1) one
          left join (select event_object_table, definer, action_statement
                       from information_schema.triggers
                      where event_object_schema = v_schema and trigger_name like 'outbox\_capture\_%'
                        and (cast(event_object_table as binary) = cast(v_table as binary)
                             or cast(trigger_name as binary) = cast(v_trigger as binary))
                      limit 100) t on true;
    end loop;
    close wanted;
end$$
create table if not exists outbox_audit_detail (
    id         bigint      not null primary key,
    decided_at datetime(6) not null,
    detail     blob        not null
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_note_repair(
    p_action varbinary(32), p_subject blob, p_messages bigint, p_actor blob, p_detail blob)
begin
    declare noted_at datetime(6) default utc_timestamp(6);
    declare noted, oldest bigint;
    insert into outbox_audit (decided_at, login, actor, action, subject, messages)
    values (noted_at, user(), p_actor, p_action, p_subject, p_messages);
    set noted = last_insert_id();
    replace into outbox_audit_detail values (noted, noted_at, p_detail);
    select min(id) into oldest from outbox_audit;
    delete from outbox_audit_detail where id < oldest order by id limit 10000;
end$$
create table if not exists outbox_visit (
    instance   varbinary(255) not null primary key,
    visited_at datetime(6)    not null,
    -- Microseconds.
    valid_for  bigint         not null
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_payload_limit (
    one   tinyint not null primary key,
    bytes int     not null
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_read_payload_limit(out most int)
begin
    select coalesce(max(bytes), 1048576) into most from outbox_payload_limit;
end$$
create procedure if not exists outbox_payload_limit()
begin
    declare most int;
    call outbox_read_payload_limit(most);
    select most as bytes;
end$$
create procedure if not exists outbox_set_payload_limit(p_bytes longblob)
begin
    declare most bigint;
    declare older varbinary(255);
    if concat(@@read_only) not in ('0', 'OFF') then
        signal sqlstate 'HY000' set mysql_errno = 1290, message_text = 'the server is read-only';
    end if;
    if convert(p_bytes using latin1) regexp '^[0-9]{1,9}\\z' then
        set most = cast(convert(p_bytes using latin1) as unsigned);
    end if;
    if (most between 1048576 and 16777216) is not true then
        call outbox_reject(concat('bytes is ', coalesce(left(p_bytes, 30), 'null'),
                                  ': give 1048576 (1 MiB) to 16777216 (16 MiB)'));
    elseif most > 1048576 then
        if @@global.max_allowed_packet < 3 * most + 1048576 then
            call outbox_reject(concat('max_allowed_packet is ', @@global.max_allowed_packet,
                ', too small for payloads of ', most, ' bytes. Hint: set it to 64M on the server'));
        end if;
        select min(instance) into older from outbox_relay
         where beat_at > utc_timestamp(6) - interval 1 minute
           and not instr(coalesce(report, ''), '"large_payloads":true');
        if older is not null then
            call outbox_reject(concat('relay "', left(older, 40),
                '" is too old for payloads above 1 MiB. Hint: upgrade it to 1.0 or later'));
        end if;
        update outbox_migrations set additive = false where version = 4;
    end if;
    set most = least(most, 16777215);
    insert into outbox_payload_limit values (1, most) on duplicate key update bytes = most;
    call outbox_note_decision('payload_limit', concat(most, ' bytes'), 0, null);
end$$
drop procedure if exists outbox_reject$$
create procedure if not exists outbox_reject(problem longblob)
work: begin
    declare most int;
    declare shown varchar(128) character set utf8mb4 default regexp_replace(
        convert(left(problem, 128) using latin1) collate latin1_bin, '[^ -~]', '?');
    if shown regexp '^(message [0-9]+: )?payload is [0-9]+ bytes long, the limit is 1048576$' then
        call outbox_read_payload_limit(most);
        if cast(regexp_substr(shown, '[0-9]+(?= bytes)') as unsigned) <= most then
            leave work;
        end if;
        set shown = concat(substring_index(shown, 'limit is ', 1), 'limit is ', most);
    end if;
    signal sqlstate '22023' set message_text = shown;
end$$
create table if not exists outbox_timer (
    name         varbinary(512) not null primary key,
    id           binary(16)     not null,
    topic        varbinary(249) not null,
    message_key  varbinary(512),
    content_type varbinary(127),
    -- When a relay next handles it.
    fire_at      datetime(6)    not null,
    -- When it was first set. With cron: when the schedule was set, or its last occurrence.
    since        datetime(6)    not null,
    cron         varbinary(512),
    time_zone    varbinary(63),
    -- Why a relay could not fire it.
    problem      blob,
    headers      mediumblob,
    payload      mediumblob     not null,
    key fire_at (fire_at)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_time_zone (
    name varbinary(63) not null primary key
) engine = InnoDB row_format = dynamic$$
insert ignore into outbox_time_zone (name) values
    ('africa/abidjan'), ('africa/accra'), ('africa/addis_ababa'), ('africa/algiers'),
    ('africa/asmara'), ('africa/asmera'), ('africa/bamako'), ('africa/bangui'), ('africa/banjul'),
    ('africa/bissau'), ('africa/blantyre'), ('africa/brazzaville'), ('africa/bujumbura'),
    ('africa/cairo'), ('africa/casablanca'), ('africa/ceuta'), ('africa/conakry'), ('africa/dakar'),
    ('africa/dar_es_salaam'), ('africa/djibouti'), ('africa/douala'), ('africa/el_aaiun'),
    ('africa/freetown'), ('africa/gaborone'), ('africa/harare'), ('africa/johannesburg'),
    ('africa/juba'), ('africa/kampala'), ('africa/khartoum'), ('africa/kigali'),
    ('africa/kinshasa'), ('africa/lagos'), ('africa/libreville'), ('africa/lome'),
    ('africa/luanda'), ('africa/lubumbashi'), ('africa/lusaka'), ('africa/malabo'),
    ('africa/maputo'), ('africa/maseru'), ('africa/mbabane'), ('africa/mogadishu'),
    ('africa/monrovia'), ('africa/nairobi'), ('africa/ndjamena'), ('africa/niamey'),
    ('africa/nouakchott'), ('africa/ouagadougou'), ('africa/porto-novo'), ('africa/sao_tome'),
    ('africa/timbuktu'), ('africa/tripoli'), ('africa/tunis'), ('africa/windhoek'),
    ('america/adak'), ('america/anchorage'), ('america/anguilla'), ('america/antigua'),
    ('america/araguaina'), ('america/argentina/buenos_aires'), ('america/argentina/catamarca'),
    ('america/argentina/comodrivadavia'), ('america/argentina/cordoba'),
    ('america/argentina/jujuy'), ('america/argentina/la_rioja'), ('america/argentina/mendoza'),
    ('america/argentina/rio_gallegos'), ('america/argentina/salta'), ('america/argentina/san_juan'),
    ('america/argentina/san_luis'), ('america/argentina/tucuman'), ('america/argentina/ushuaia'),
    ('america/aruba'), ('america/asuncion'), ('america/atikokan'), ('america/atka'),
    ('america/bahia'), ('america/bahia_banderas'), ('america/barbados'), ('america/belem'),
    ('america/belize'), ('america/blanc-sablon'), ('america/boa_vista'), ('america/bogota'),
    ('america/boise'), ('america/buenos_aires'), ('america/cambridge_bay'),
    ('america/campo_grande'), ('america/cancun'), ('america/caracas'), ('america/catamarca'),
    ('america/cayenne'), ('america/cayman'), ('america/chicago'), ('america/chihuahua'),
    ('america/ciudad_juarez'), ('america/coral_harbour'), ('america/cordoba'),
    ('america/costa_rica'), ('america/coyhaique'), ('america/creston'), ('america/cuiaba'),
    ('america/curacao'), ('america/danmarkshavn'), ('america/dawson'), ('america/dawson_creek'),
    ('america/denver'), ('america/detroit'), ('america/dominica'), ('america/edmonton'),
    ('america/eirunepe'), ('america/el_salvador'), ('america/ensenada'), ('america/fort_nelson'),
    ('america/fort_wayne'), ('america/fortaleza'), ('america/glace_bay'), ('america/godthab'),
    ('america/goose_bay'), ('america/grand_turk'), ('america/grenada'), ('america/guadeloupe'),
    ('america/guatemala'), ('america/guayaquil'), ('america/guyana'), ('america/halifax'),
    ('america/havana'), ('america/hermosillo'), ('america/indiana/indianapolis'),
    ('america/indiana/knox'), ('america/indiana/marengo'), ('america/indiana/petersburg'),
    ('america/indiana/tell_city'), ('america/indiana/vevay'), ('america/indiana/vincennes'),
    ('america/indiana/winamac'), ('america/indianapolis'), ('america/inuvik'), ('america/iqaluit'),
    ('america/jamaica'), ('america/jujuy'), ('america/juneau'), ('america/kentucky/louisville'),
    ('america/kentucky/monticello'), ('america/knox_in'), ('america/kralendijk'),
    ('america/la_paz'), ('america/lima'), ('america/los_angeles'), ('america/louisville'),
    ('america/lower_princes'), ('america/maceio'), ('america/managua'), ('america/manaus'),
    ('america/marigot'), ('america/martinique'), ('america/matamoros'), ('america/mazatlan'),
    ('america/mendoza'), ('america/menominee'), ('america/merida'), ('america/metlakatla'),
    ('america/mexico_city'), ('america/miquelon'), ('america/moncton'), ('america/monterrey'),
    ('america/montevideo'), ('america/montreal'), ('america/montserrat'), ('america/nassau'),
    ('america/new_york'), ('america/nipigon'), ('america/nome'), ('america/noronha'),
    ('america/north_dakota/beulah'), ('america/north_dakota/center'),
    ('america/north_dakota/new_salem'), ('america/nuuk'), ('america/ojinaga'), ('america/panama'),
    ('america/pangnirtung'), ('america/paramaribo'), ('america/phoenix'),
    ('america/port-au-prince'), ('america/port_of_spain'), ('america/porto_acre'),
    ('america/porto_velho'), ('america/puerto_rico'), ('america/punta_arenas'),
    ('america/rainy_river'), ('america/rankin_inlet'), ('america/recife'), ('america/regina'),
    ('america/resolute'), ('america/rio_branco'), ('america/rosario'), ('america/santa_isabel'),
    ('america/santarem'), ('america/santiago'), ('america/santo_domingo'), ('america/sao_paulo'),
    ('america/scoresbysund'), ('america/shiprock'), ('america/sitka'), ('america/st_barthelemy'),
    ('america/st_johns'), ('america/st_kitts'), ('america/st_lucia'), ('america/st_thomas'),
    ('america/st_vincent'), ('america/swift_current'), ('america/tegucigalpa'), ('america/thule'),
    ('america/thunder_bay'), ('america/tijuana'), ('america/toronto'), ('america/tortola'),
    ('america/vancouver'), ('america/virgin'), ('america/whitehorse'), ('america/winnipeg'),
    ('america/yakutat'), ('america/yellowknife'), ('antarctica/casey'), ('antarctica/davis'),
    ('antarctica/dumontdurville'), ('antarctica/macquarie'), ('antarctica/mawson'),
    ('antarctica/mcmurdo'), ('antarctica/palmer'), ('antarctica/rothera'),
    ('antarctica/south_pole'), ('antarctica/syowa'), ('antarctica/troll'), ('antarctica/vostok'),
    ('arctic/longyearbyen'), ('asia/aden'), ('asia/almaty'), ('asia/amman'), ('asia/anadyr'),
    ('asia/aqtau'), ('asia/aqtobe'), ('asia/ashgabat'), ('asia/ashkhabad'), ('asia/atyrau'),
    ('asia/baghdad'), ('asia/bahrain'), ('asia/baku'), ('asia/bangkok'), ('asia/barnaul'),
    ('asia/beirut'), ('asia/bishkek'), ('asia/brunei'), ('asia/calcutta'), ('asia/chita'),
    ('asia/choibalsan'), ('asia/chongqing'), ('asia/chungking'), ('asia/colombo'), ('asia/dacca'),
    ('asia/damascus'), ('asia/dhaka'), ('asia/dili'), ('asia/dubai'), ('asia/dushanbe'),
    ('asia/famagusta'), ('asia/gaza'), ('asia/harbin'), ('asia/hebron'), ('asia/ho_chi_minh'),
    ('asia/hong_kong'), ('asia/hovd'), ('asia/irkutsk'), ('asia/istanbul'), ('asia/jakarta'),
    ('asia/jayapura'), ('asia/jerusalem'), ('asia/kabul'), ('asia/kamchatka'), ('asia/karachi'),
    ('asia/kashgar'), ('asia/kathmandu'), ('asia/katmandu'), ('asia/khandyga'), ('asia/kolkata'),
    ('asia/krasnoyarsk'), ('asia/kuala_lumpur'), ('asia/kuching'), ('asia/kuwait'), ('asia/macao'),
    ('asia/macau'), ('asia/magadan'), ('asia/makassar'), ('asia/manila'), ('asia/muscat'),
    ('asia/nicosia'), ('asia/novokuznetsk'), ('asia/novosibirsk'), ('asia/omsk'), ('asia/oral'),
    ('asia/phnom_penh'), ('asia/pontianak'), ('asia/pyongyang'), ('asia/qatar'), ('asia/qostanay'),
    ('asia/qyzylorda'), ('asia/rangoon'), ('asia/riyadh'), ('asia/saigon'), ('asia/sakhalin'),
    ('asia/samarkand'), ('asia/seoul'), ('asia/shanghai'), ('asia/singapore'),
    ('asia/srednekolymsk'), ('asia/taipei'), ('asia/tashkent'), ('asia/tbilisi'), ('asia/tehran'),
    ('asia/tel_aviv'), ('asia/thimbu'), ('asia/thimphu'), ('asia/tokyo'), ('asia/tomsk'),
    ('asia/ujung_pandang'), ('asia/ulaanbaatar'), ('asia/ulan_bator'), ('asia/urumqi'),
    ('asia/ust-nera'), ('asia/vientiane'), ('asia/vladivostok'), ('asia/yakutsk'), ('asia/yangon'),
    ('asia/yekaterinburg'), ('asia/yerevan'), ('atlantic/azores'), ('atlantic/bermuda'),
    ('atlantic/canary'), ('atlantic/cape_verde'), ('atlantic/faeroe'), ('atlantic/faroe'),
    ('atlantic/jan_mayen'), ('atlantic/madeira'), ('atlantic/reykjavik'),
    ('atlantic/south_georgia'), ('atlantic/st_helena'), ('atlantic/stanley'), ('australia/act'),
    ('australia/adelaide'), ('australia/brisbane'), ('australia/broken_hill'),
    ('australia/canberra'), ('australia/currie'), ('australia/darwin'), ('australia/eucla'),
    ('australia/hobart'), ('australia/lhi'), ('australia/lindeman'), ('australia/lord_howe'),
    ('australia/melbourne'), ('australia/north'), ('australia/nsw'), ('australia/perth'),
    ('australia/queensland'), ('australia/south'), ('australia/sydney'), ('australia/tasmania'),
    ('australia/victoria'), ('australia/west'), ('australia/yancowinna'), ('brazil/acre'),
    ('brazil/denoronha'), ('brazil/east'), ('brazil/west'), ('canada/atlantic'), ('canada/central'),
    ('canada/eastern'), ('canada/mountain'), ('canada/newfoundland'), ('canada/pacific'),
    ('canada/saskatchewan'), ('canada/yukon'), ('cet'), ('chile/continental'),
    ('chile/easterisland'), ('cst6cdt'), ('cuba'), ('eet'), ('egypt'), ('eire'), ('est'),
    ('est5edt'), ('etc/gmt'), ('etc/gmt+0'), ('etc/gmt+1'), ('etc/gmt+10'), ('etc/gmt+11'),
    ('etc/gmt+12'), ('etc/gmt+2'), ('etc/gmt+3'), ('etc/gmt+4'), ('etc/gmt+5'), ('etc/gmt+6'),
    ('etc/gmt+7'), ('etc/gmt+8'), ('etc/gmt+9'), ('etc/gmt-0'), ('etc/gmt-1'), ('etc/gmt-10'),
    ('etc/gmt-11'), ('etc/gmt-12'), ('etc/gmt-13'), ('etc/gmt-14'), ('etc/gmt-2'), ('etc/gmt-3'),
    ('etc/gmt-4'), ('etc/gmt-5'), ('etc/gmt-6'), ('etc/gmt-7'), ('etc/gmt-8'), ('etc/gmt-9'),
    ('etc/gmt0'), ('etc/greenwich'), ('etc/uct'), ('etc/universal'), ('etc/utc'), ('etc/zulu'),
    ('europe/amsterdam'), ('europe/andorra'), ('europe/astrakhan'), ('europe/athens'),
    ('europe/belfast'), ('europe/belgrade'), ('europe/berlin'), ('europe/bratislava'),
    ('europe/brussels'), ('europe/bucharest'), ('europe/budapest'), ('europe/busingen'),
    ('europe/chisinau'), ('europe/copenhagen'), ('europe/dublin'), ('europe/gibraltar'),
    ('europe/guernsey'), ('europe/helsinki'), ('europe/isle_of_man'), ('europe/istanbul'),
    ('europe/jersey'), ('europe/kaliningrad'), ('europe/kiev'), ('europe/kirov'), ('europe/kyiv'),
    ('europe/lisbon'), ('europe/ljubljana'), ('europe/london'), ('europe/luxembourg'),
    ('europe/madrid'), ('europe/malta'), ('europe/mariehamn'), ('europe/minsk'), ('europe/monaco'),
    ('europe/moscow'), ('europe/nicosia'), ('europe/oslo'), ('europe/paris'), ('europe/podgorica'),
    ('europe/prague'), ('europe/riga'), ('europe/rome'), ('europe/samara'), ('europe/san_marino'),
    ('europe/sarajevo'), ('europe/saratov'), ('europe/simferopol'), ('europe/skopje'),
    ('europe/sofia'), ('europe/stockholm'), ('europe/tallinn'), ('europe/tirane'),
    ('europe/tiraspol'), ('europe/ulyanovsk'), ('europe/uzhgorod'), ('europe/vaduz'),
    ('europe/vatican'), ('europe/vienna'), ('europe/vilnius'), ('europe/volgograd'),
    ('europe/warsaw'), ('europe/zagreb'), ('europe/zaporozhye'), ('europe/zurich'), ('gb'),
    ('gb-eire'), ('gmt'), ('gmt+0'), ('gmt-0'), ('gmt0'), ('greenwich'), ('hongkong'), ('hst'),
    ('iceland'), ('indian/antananarivo'), ('indian/chagos'), ('indian/christmas'), ('indian/cocos'),
    ('indian/comoro'), ('indian/kerguelen'), ('indian/mahe'), ('indian/maldives'),
    ('indian/mauritius'), ('indian/mayotte'), ('indian/reunion'), ('iran'), ('israel'), ('jamaica'),
    ('japan'), ('kwajalein'), ('libya'), ('met'), ('mexico/bajanorte'), ('mexico/bajasur'),
    ('mexico/general'), ('mst'), ('mst7mdt'), ('navajo'), ('nz'), ('nz-chat'), ('pacific/apia'),
    ('pacific/auckland'), ('pacific/bougainville'), ('pacific/chatham'), ('pacific/chuuk'),
    ('pacific/easter'), ('pacific/efate'), ('pacific/enderbury'), ('pacific/fakaofo'),
    ('pacific/fiji'), ('pacific/funafuti'), ('pacific/galapagos'), ('pacific/gambier'),
    ('pacific/guadalcanal'), ('pacific/guam'), ('pacific/honolulu'), ('pacific/johnston'),
    ('pacific/kanton'), ('pacific/kiritimati'), ('pacific/kosrae'), ('pacific/kwajalein'),
    ('pacific/majuro'), ('pacific/marquesas'), ('pacific/midway'), ('pacific/nauru'),
    ('pacific/niue'), ('pacific/norfolk'), ('pacific/noumea'), ('pacific/pago_pago'),
    ('pacific/palau'), ('pacific/pitcairn'), ('pacific/pohnpei'), ('pacific/ponape'),
    ('pacific/port_moresby'), ('pacific/rarotonga'), ('pacific/saipan'), ('pacific/samoa'),
    ('pacific/tahiti'), ('pacific/tarawa'), ('pacific/tongatapu'), ('pacific/truk'),
    ('pacific/wake'), ('pacific/wallis'), ('pacific/yap'), ('poland'), ('portugal'), ('prc'),
    ('pst8pdt'), ('roc'), ('rok'), ('singapore'), ('turkey'), ('uct'), ('universal'), ('us/alaska'),
    ('us/aleutian'), ('us/arizona'), ('us/central'), ('us/east-indiana'), ('us/eastern'),
    ('us/hawaii'), ('us/indiana-starke'), ('us/michigan'), ('us/mountain'), ('us/pacific'),
    ('us/samoa'), ('utc'), ('w-su'), ('wet'), ('zulu')$$
create procedure if not exists outbox_begin(out began bool)
begin
    declare continue handler for 1305 set began = true;
    set began = false;
    if @@autocommit then
        savepoint outbox_begin;
        release savepoint outbox_begin;
    end if;
    if began then
        start transaction;
    end if;
end$$
create procedure if not exists outbox_check_writable()
begin
    if concat(@@read_only) not in ('0', 'OFF') then
        signal sqlstate 'HY000' set mysql_errno = 1290, message_text = 'the server is read-only';
    end if;
end$$
create procedure if not exists outbox_check_name(field longblob, given longblob)
begin
    if coalesce(length(given), 0) = 0 then
        call outbox_reject(concat(field, if(given is null, ' is null', ' is empty'),
                                  ': give 1 to 512 bytes'));
    end if;
    call outbox_check_text(field, given, 512);
end$$
create procedure if not exists outbox_parse_seconds(
    field longblob, given longblob, least_ms int, most_days int, out micros bigint)
begin
    declare seconds double;
    if length(given) <= 80 and convert(given using latin1) collate latin1_bin
        regexp '^[+]?([0-9]+[.]?[0-9]*|[.][0-9]+)([eE][+-]?[0-9]{1,2})?\\z'
    then
        set seconds = convert(given using latin1);
    end if;
    if (seconds between least_ms / 1e3 and most_days * 86400e0) is not true then
        call outbox_reject(concat(field, ' is ', coalesce(left(given, 30), 'null'),
            ': give seconds, from ', least_ms, ' ms to ', most_days, ' days'));
    end if;
    set micros = round(seconds * 1e6);
end$$
create procedure if not exists outbox_default_id(inout id longblob)
begin
    set id = coalesce(id, concat(
        unhex(lpad(hex(timestampdiff(microsecond, '1970-01-01', utc_timestamp(6)) div 1000
                       * 256 + 112 + ascii(random_bytes(1)) % 16), 14, '0')),
        random_bytes(1), char(128 + ascii(random_bytes(1)) % 64), random_bytes(7)));
end$$
create procedure if not exists outbox_return_id(p_id binary(16))
begin
    declare digits char(32) character set utf8mb4 collate utf8mb4_general_ci default lower(hex(p_id));
    select concat_ws('-', left(digits, 8), substring(digits, 9, 4), substring(digits, 13, 4),
                     substring(digits, 17, 4), right(digits, 12)) as id;
end$$
create procedure if not exists outbox_check_cron(p_cron longblob)
work: begin
    declare months varchar(47) character set latin1
        default 'jan,feb,mar,apr,may,jun,jul,aug,sep,oct,nov,dec';
    declare weekdays varchar(27) character set latin1 default 'sun,mon,tue,wed,thu,fri,sat';
    declare body, parts, part, span, low_text, high_text varchar(513) character set latin1;
    declare place, lowest, highest, low, high, step int default 0;
    declare first_day int default 31;
    declare longest_month int default 0;
    declare invalid blob default concat('cron "', left(p_cron, 40), '" is invalid: ');
    call outbox_check_text('cron', p_cron, 512);
    set body = trim(regexp_replace(convert(p_cron using latin1), '[ \t\n\r]+', ' '));
    if cast(body as binary) in ('@hourly', '@daily', '@weekly', '@monthly', '@yearly') then
        leave work;
    elseif length(body) - length(replace(body, ' ', '')) <> 4 then
        call outbox_reject(concat(invalid, 'give 5 fields: minute hour day-of-month month day-of-week'));
    end if;
    while place < 5 do
        set place = place + 1, lowest = place in (3, 4), highest = elt(place, 59, 23, 31, 12, 7),
            parts = concat(lower(substring_index(substring_index(body, ' ', place), ' ', -1)), ',');
        while parts <> '' do
            set part = substring_index(parts, ',', 1), parts = substring(parts, length(part) + 2),
                span = substring_index(part, '/', 1), low = null,
                low_text = substring_index(span, '-', 1), high_text = substring_index(span, '-', -1);
            -- A range of months has two names or two numbers. A single name has no step.
            if part collate latin1_bin regexp concat('^(', case place
                when 4 then '[a-z]{3}\\z|[a-z]{3}-[a-z]{3}|'
                when 5 then '([a-z]{3}|[0-9]{1,9})(-([a-z]{3}|[0-9]{1,9}))?|' else '' end,
                '[*]|[0-9]{1,9}(-[0-9]{1,9})?)(/[0-9]{1,9})?\\z')
            then
                set step = if(span = part, 1, substring_index(part, '/', -1));
                if span = '*' then
                    set low = lowest, high = highest;
                else
                    set low = case when ascii(low_text) < 58 then low_text
                                   when place = 4 then find_in_set(low_text, months)
                                   else find_in_set(low_text, weekdays) - 1 end,
                        high = case when span <> part and span = low_text then highest
                                    when ascii(high_text) < 58 then high_text
                                    when place = 4 then find_in_set(high_text, months)
                                    else find_in_set(high_text, weekdays) - 1 end;
                end if;
            end if;
            -- A range of weekdays may wrap around.
            if (low between lowest and highest and high between lowest and highest and step > 0
                and (place = 5 or low <= high and step <= highest)) is not true
            then
                call outbox_reject(concat(invalid,
                    elt(place, 'minute', 'hour', 'day of month', 'month', 'day of week'), ' "',
                    left(part, 12), '" is not *, N or A-B[/STEP] in ', lowest, ' to ', highest));
            elseif place = 3 then
                set first_day = least(first_day, low);
            end if;
            while place = 4 and low <= high do
                set longest_month = greatest(longest_month, day(last_day(concat('2000-', low, '-01')))),
                    low = low + step;
            end while;
        end while;
    end while;
    -- A restricted day of week is sufficient by itself.
    if first_day > longest_month and substring_index(body, ' ', -1) like '*%' then
        call outbox_reject(concat(invalid, 'none of its months has such a day'));
    end if;
end$$
create procedure if not exists outbox_set_timer(
    p_name longblob, p_topic longblob, p_payload longblob, p_content_type longblob,
    p_fire_at longblob, p_delay_seconds longblob, p_cron longblob, p_time_zone longblob,
    p_max_wait_seconds longblob, p_key longblob, p_headers longblob, p_id longblob)
begin
    declare v_now datetime(6) default utc_timestamp(6);
    declare v_fire_at datetime(6) default v_now;
    declare v_delay, v_max_wait bigint;
    declare no_time, with_occurrence longblob;
    declare is_zone, began bool default false;
    declare exit handler for sqlexception begin if began then rollback; end if; resignal; end;
    call outbox_check_writable();
    call outbox_check_name('name', p_name);
    call outbox_check_message('', p_topic, p_payload, p_content_type, p_key, p_headers, no_time,
                              no_time, p_id);
    if (p_fire_at is not null) + (p_delay_seconds is not null) + (p_cron is not null) <> 1 then
        call outbox_reject('give exactly one of fire_at, delay_seconds and cron');
    elseif p_cron is null and p_time_zone is not null then
        call outbox_reject(concat('time_zone "', left(p_time_zone, 40), '" is allowed only with cron'));
    elseif p_fire_at is not null then
        call outbox_parse_time('fire_at', p_fire_at);
        set v_fire_at = p_fire_at;
    elseif p_delay_seconds is not null then
        call outbox_parse_seconds('delay_seconds', p_delay_seconds, 0, 36500, v_delay);
        set v_fire_at = v_now + interval v_delay microsecond;
    elseif p_max_wait_seconds is not null then
        call outbox_reject('max_wait_seconds cannot be combined with cron');
    else
        call outbox_check_cron(p_cron);
        set p_time_zone = coalesce(p_time_zone, 'UTC');
        call outbox_check_text('time_zone', p_time_zone, 63);
        select count(*) into is_zone from outbox_time_zone
         where name = cast(lower(convert(p_time_zone using latin1)) as binary);
        if not is_zone then
            call outbox_reject(concat('time_zone "', left(p_time_zone, 40),
                '" is not a time zone. Hint: use an IANA name such as Europe/Berlin or UTC'));
        end if;
        set with_occurrence = json_set(convert(coalesce(p_headers, '{}') using utf8mb4),
                                       '$."outbox-occurrence"', '2000-01-01T00:00:00Z');
        call outbox_check_headers('', with_occurrence);
        call outbox_begin(began);
    end if;
    if p_max_wait_seconds is not null then
        call outbox_parse_seconds('max_wait_seconds', p_max_wait_seconds, 1, 36500, v_max_wait);
    end if;
    call outbox_default_id(p_id);
    set p_content_type = nullif(p_content_type, 'application/json');
    -- Each assignment sees those before it, so cron and time_zone come last.
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    insert into outbox_timer
        (name, id, topic, message_key, content_type, fire_at, since, cron, time_zone, headers, payload)
    values
        (p_name, p_id, p_topic, p_key, p_content_type,
         least(v_fire_at, coalesce(v_now + interval v_max_wait microsecond, v_fire_at)), v_now,
         p_cron, p_time_zone, p_headers, p_payload)
    on duplicate key update
        id = if(cron = p_cron and time_zone = p_time_zone, id, p_id),
        since = if(cron <=> p_cron and time_zone <=> p_time_zone, since, v_now),
        fire_at = if(cron = p_cron and time_zone = p_time_zone, fire_at,
                     least(v_fire_at, coalesce(since + interval v_max_wait microsecond, v_fire_at))),
        topic = p_topic, message_key = p_key, content_type = p_content_type, headers = p_headers,
        payload = p_payload, problem = null, cron = p_cron, time_zone = p_time_zone;
    if p_cron is not null then
        /*M!110402 set statement innodb_snapshot_isolation = off for */
        select id into p_id from outbox_timer where name = p_name for update;
    end if;
    if began then
        commit and no chain no release;
    end if;
    call outbox_return_id(p_id);
end$$
create procedure if not exists outbox_cancel_timer(p_name longblob)
begin
    declare cancelled int;
    declare began bool default false;
    declare exit handler for sqlexception begin if began then rollback; end if; resignal; end;
    call outbox_check_writable();
    call outbox_check_name('name', p_name);
    call outbox_begin(began);
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    insert into outbox_timer (name, id, topic, fire_at, since, payload)
    values (p_name, '', '', '9999-12-31', utc_timestamp(6), '') on duplicate key update name = name;
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    select topic <> '' into cancelled from outbox_timer where name = p_name for update;
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    delete from outbox_timer where name = p_name;
    if began then
        commit and no chain no release;
    end if;
    select cancelled;
end$$
create procedure if not exists outbox_prepare_strict_keys(p_timers longtext character set ascii)
begin
    declare v_hash binary(16);
    declare done bool default false;
    declare missing cursor for
        select distinct unhex(left(sha2(concat(t.topic, ' ', t.message_key), 256), 32))
          from json_table(p_timers, '$[*]' columns (name varchar(1024) character set ascii path '$.name')) j
               straight_join outbox_timer t force index (primary) on t.name = unhex(j.name)
               straight_join outbox_topic s on s.name = t.topic
               left join outbox_strict_key k
                 on k.hash = unhex(left(sha2(concat(t.topic, ' ', t.message_key), 256), 32))
         where s.strict and t.message_key is not null and k.hash is null;
    declare continue handler for not found set done = true;
    declare continue handler for 1062, 1205, 1213 begin end;
    -- A writer's uncommitted row counts as existing.
    set transaction isolation level read uncommitted;
    start transaction;
    open missing;
    commit;
    hashes: loop
        fetch missing into v_hash;
        if done then
            leave hashes;
        end if;
        insert into outbox_strict_key (hash, created_at) values (v_hash, utc_timestamp(6));
    end loop;
end$$
create procedure if not exists outbox_fire_timers(p_timers longtext character set ascii, p_bytes bigint)
begin
    declare v_name, v_id, v_topic, v_key, v_type, v_headers, v_payload, v_problem longblob;
    declare v_occurrence_id, v_hash longblob;
    declare v_occurrence varchar(32) character set utf8mb4;
    declare v_rejection text character set utf8mb4;
    declare v_since, v_fire_at, v_next_since, v_next_fire_at datetime(6);
    declare done, is_free, is_strict, any_strict bool default false;
    declare fired, handled, skipped int default 0;
    declare callers_timeout bigint default @@innodb_lock_wait_timeout;
    declare timers cursor for
        select unhex(j.name), unhex(j.id), j.since, j.fire_at, j.next_since, j.next_fire_at,
               unhex(j.problem), unhex(j.occurrence_id), j.occurrence
          from json_table(p_timers, '$[*]' columns (
                   name varchar(1024) character set ascii path '$.name',
                   id char(32) character set ascii path '$.id',
                   since datetime(6) path '$.since',
                   fire_at datetime(6) path '$.fire_at',
                   next_since datetime(6) path '$.next_since',
                   next_fire_at datetime(6) path '$.next_fire_at',
                   problem text character set ascii path '$.problem',
                   occurrence_id char(32) character set ascii path '$.occurrence_id',
                   occurrence varchar(32) character set ascii path '$.occurrence')) j;
    declare exit handler for sqlexception begin
        rollback;
        set innodb_lock_wait_timeout = callers_timeout;
        resignal;
    end;
    call outbox_check_writable();
    set innodb_lock_wait_timeout = 1;
    select max(strict) into any_strict from outbox_topic;
    if any_strict then
        call outbox_prepare_strict_keys(p_timers);
    end if;
    set transaction isolation level read committed;
    start transaction;
    batch: begin
        -- A gap lock at the end of outbox_message blocks every enqueue. The relay tries again.
        declare exit handler for 1205, 1213 begin rollback; set fired = 0, handled = 0, skipped = 0; end;
        declare continue handler for not found set done = true;
        open timers;
        due: while p_bytes > 0 do
            set done = false;
            fetch timers into v_name, v_id, v_since, v_fire_at, v_next_since, v_next_fire_at,
                              v_problem, v_occurrence_id, v_occurrence;
            if done then
                leave batch;
            end if;
            set is_free = false, v_rejection = null;
            select id = v_id and since = v_since and fire_at = v_fire_at and fire_at <= utc_timestamp(6)
                   and (cron is null) = (v_next_fire_at is null),
                   topic, message_key, content_type, headers, payload
              into is_free, v_topic, v_key, v_type, v_headers, v_payload
              from outbox_timer where name = v_name for update skip locked;
            if is_free and v_key is not null then
                select max(strict) into is_strict from outbox_topic where name = v_topic;
                if is_strict and (v_next_fire_at is null or v_occurrence is not null) then
                    set v_hash = unhex(left(sha2(concat(v_topic, ' ', v_key), 256), 32));
                    select count(*) into is_free from outbox_strict_key
                     where hash = v_hash for update skip locked;
                end if;
            end if;
            if not is_free then
                set skipped = skipped + 1;
                iterate due;
            end if;
            if v_next_fire_at is null or v_occurrence is not null then
                begin
                    declare exit handler for sqlstate '22023'
                        get diagnostics condition 1 v_rejection = message_text;
                    if v_occurrence is not null then
                        call outbox_check_headers('', v_headers);
                        set v_id = v_occurrence_id,
                            v_headers = json_set(convert(coalesce(v_headers, '{}') using utf8mb4),
                                                 '$."outbox-occurrence"', v_occurrence);
                    end if;
                    call outbox_enqueue_bytes(v_topic, v_payload, v_type, v_key, v_headers, null,
                                              null, v_id);
                    set fired = fired + 1;
                end;
            end if;
            if v_rejection is not null then
                update outbox_timer set problem = v_rejection, fire_at = utc_timestamp(6) + interval 1 minute
                 where name = v_name;
            elseif v_next_fire_at is null then
                delete from outbox_timer where name = v_name;
            else
                update outbox_timer set since = v_next_since, fire_at = v_next_fire_at, problem = v_problem
                 where name = v_name;
            end if;
            set handled = handled + 1, p_bytes = p_bytes - length(v_payload);
        end while;
    end;
    commit;
    set innodb_lock_wait_timeout = callers_timeout;
    select fired, handled, skipped;
end$$
create table if not exists outbox_dedup (
    hash       binary(32)  not null primary key,
    id         binary(16)  not null,
    window_end datetime(6) not null,
    key window_end (window_end)
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_lock_dedup(p_hash binary(32))
begin
    declare queue char(64) character set utf8mb4 default sha2(concat(database(), p_hash), 256);
    declare is_visible bool;
    declare exit handler for sqlexception begin do release_lock(queue); resignal; end;
    if not get_lock(queue, 0) then
        select count(*) into is_visible from outbox_dedup where hash = p_hash;
        if not is_visible then
            do get_lock(queue, @@innodb_lock_wait_timeout);
        end if;
    end if;
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    insert into outbox_dedup (hash, id, window_end) values (p_hash, '', '1970-01-01')
        on duplicate key update hash = hash;
    do release_lock(queue);
end$$
create procedure if not exists outbox_enqueue_once(
    p_dedup_key longblob, p_window_seconds longblob, p_topic longblob, p_payload longblob,
    p_content_type longblob, p_key longblob, p_headers longblob, p_deliver_after longblob,
    p_expires_at longblob, p_id longblob)
begin
    declare v_hash binary(32);
    declare v_holder binary(16);
    declare v_window bigint;
    declare v_window_end, v_now datetime(6);
    declare began bool default false;
    declare exit handler for sqlexception begin if began then rollback; end if; resignal; end;
    call outbox_check_writable();
    call outbox_check_name('dedup_key', p_dedup_key);
    call outbox_parse_seconds('window_seconds', p_window_seconds, 1, 366, v_window);
    call outbox_check_message('', p_topic, p_payload, p_content_type, p_key, p_headers,
                              p_deliver_after, p_expires_at, p_id);
    set v_hash = unhex(sha2(concat(p_topic, ' ', p_dedup_key), 256));
    call outbox_begin(began);
    call outbox_lock_dedup(v_hash);
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    select id, window_end into v_holder, v_window_end from outbox_dedup where hash = v_hash for update;
    set v_now = utc_timestamp(6);
    if v_window_end <= v_now then
        call outbox_default_id(p_id);
        call outbox_enqueue_bytes(p_topic, p_payload, p_content_type, p_key, p_headers,
                                  p_deliver_after, p_expires_at, p_id);
        set v_holder = p_id;
        /*M!110402 set statement innodb_snapshot_isolation = off for */
        update outbox_dedup set id = p_id, window_end = v_now + interval v_window microsecond
         where hash = v_hash;
    end if;
    if began then
        commit and no chain no release;
    end if;
    call outbox_return_id(v_holder);
end$$
create procedure if not exists outbox_prune_dedup(p_limit int)
begin
    declare v_now datetime(6) default utc_timestamp(6);
    declare v_hash binary(32);
    declare done, is_free bool default false;
    declare deleted int default 0;
    declare expired cursor for
        select hash from outbox_dedup where window_end <= v_now order by window_end limit p_limit;
    declare continue handler for not found set done = true;
    declare exit handler for sqlexception begin rollback; resignal; end;
    call outbox_check_writable();
    set transaction isolation level read committed;
    start transaction;
    open expired;
    hashes: loop
        fetch expired into v_hash;
        if done then
            leave hashes;
        end if;
        select count(*) into is_free from outbox_dedup force index (primary)
         where hash = v_hash and window_end <= v_now for update skip locked;
        if is_free then
            delete from outbox_dedup where hash = v_hash;
            set deleted = deleted + 1;
        end if;
    end loop;
    commit;
    select deleted;
end$$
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
insert ignore into outbox_migrations values (4, 'consumers', true,
    'a8378364dca21052e4b643a870cad70c5cb1e2493b78c30f7874b15c4042a3fec5ee625ba9076aba21e19d2556ceba8c',
    utc_timestamp(6))$$
create procedure if not exists outbox_add(
    p_table varchar(64) character set ascii, p_name varchar(64) character set ascii,
    p_definition varchar(1000) character set ascii)
sql security invoker
begin
    declare callers_timeout bigint unsigned default @@session.lock_wait_timeout;
    declare attempts int default 0;
    declare done bool;
    select exists (select 1 from information_schema.columns
                    where table_schema = database() and table_name = p_table and column_name = p_name)
        or exists (select 1 from information_schema.statistics
                    where table_schema = database() and table_name = p_table and index_name = p_name)
      into done;
    while not done do
        begin
            -- Another session has added it.
            declare exit handler for 1060, 1061 set done = true;
            declare exit handler for sqlexception begin
                get diagnostics condition 1 @outbox_add = mysql_errno;
                set session lock_wait_timeout = callers_timeout;
                if @outbox_add not in (1205, 1213) or attempts = 40 then
                    resignal;
                end if;
                do sleep(0.5);
            end;
            set attempts = attempts + 1;
            set @outbox_add = concat('alter table ', p_table, ' add ', p_definition);
            set session lock_wait_timeout = 1;
            prepare outbox_add from @outbox_add;
            execute outbox_add;
            deallocate prepare outbox_add;
            set done = true;
        end;
    end while;
    set session lock_wait_timeout = callers_timeout, @outbox_add = null;
end$$
call outbox_add('outbox_inbox', 'accepted', 'key accepted (consumer, accepted_at)')$$
call outbox_add('outbox_request', 'unsent_only', 'column unsent_only bool not null default false')$$
call outbox_add('outbox_store', 'retention_front', 'column retention_front bigint not null default 0')$$
call outbox_add('outbox_store', 'retention_again', 'column retention_again bigint not null default 0')$$
call outbox_add('outbox_store', 'retention_cutoff', 'column retention_cutoff datetime(6)')$$
create table if not exists outbox_open_alert (
    id    bigint not null primary key,
    alert text character set utf8mb4 collate utf8mb4_bin not null
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_protected()
begin
    select count(*) > 0 as protected from information_schema.triggers
     where trigger_schema = database() and event_object_schema = database()
       and event_object_table = 'outbox_message' and trigger_name = 'outbox_keep_unsent';
end$$
call outbox_add('outbox_store', 'name', 'column name varbinary(255)')$$
create procedure if not exists outbox_erase_header(
    name longtext character set utf8mb4, out expression longtext character set ascii)
begin
    set expression = concat(
        'cast(json_unquote(json_extract(if(json_valid(convert(headers using utf8mb4)), ',
        'convert(headers using utf8mb4), null), convert(x''', hex(concat('$.', name)), ''' using utf8mb4))) as binary)');
end$$
create procedure if not exists outbox_erase_topics(
    field longblob, list longtext character set utf8mb4, out covered longtext character set ascii)
begin
    declare wrong longtext character set utf8mb4;
    call outbox_erase_list(field, list, covered);
    select max(if(j.topic regexp '^[A-Za-z0-9._*-]{1,249}\\z', null, j.topic)),
           group_concat('topic like x''', hex(replace(replace(j.topic, '_', '\\_'), '*', '%')), '''' separator ' or ')
      into wrong, covered
      from json_table(list, '$[*]' columns (topic longtext character set utf8mb4 path '$')) j;
    if wrong is not null then
        call outbox_reject(concat('subjects: topic pattern ', json_quote(left(wrong, 40)),
                                  ' is invalid: allowed are A-Z a-z 0-9 . _ - *'));
    end if;
end$$
create procedure if not exists outbox_erase_subjects(
    doc longtext character set utf8mb4, out wanted longtext character set ascii,
    out decoded longtext character set ascii)
begin
    declare headers, header_names, name, wrong longtext character set utf8mb4 collate utf8mb4_bin;
    declare literals, header longtext character set ascii;
    declare i int default 0;
    if (case when json_valid(doc) then json_type(doc) = 'OBJECT' end) is not true then
        call outbox_reject('subjects must be a JSON object with keys, headers, ids or topics');
    end if;
    set wrong = json_extract(json_keys(json_remove(doc, '$.keys', '$.headers', '$.ids', '$.topics', '$.store',
                                                   '$.inbox_stores', '$.inbox_topics', '$.details')), '$[0]'),
        headers = json_extract(doc, '$.headers'), header_names = json_keys(headers);
    if wrong is not null then
        call outbox_reject(concat('subjects: unknown field ', left(wrong, 40), ': use keys, headers, ids and topics'));
    elseif json_type(headers) <> 'OBJECT' or json_contains(header_names, '""') then
        call outbox_reject('subjects: headers must be an object of names, each with an array of values');
    elseif json_type(json_extract(doc, '$.store')) <> 'STRING' or length(json_unquote(json_extract(doc, '$.store'))) = 0 then
        call outbox_reject('subjects: store must be a string that is not empty');
    end if;

    call outbox_erase_list('keys', json_extract(doc, '$.keys'), literals);
    set wanted = concat('message_key in (', literals, ')');
    select group_concat(if(length(j.item) % 4 = 0 and j.item regexp '^[A-Za-z0-9+/]+={0,2}\\z',
                           concat('x''', hex(from_base64(j.item)), ''''), null))
      into literals
      from json_table(doc, '$.keys[*]' columns (item longtext character set utf8mb4 collate utf8mb4_bin path '$')) j;
    call outbox_erase_header('"outbox-key-encoding"', header);
    set decoded = coalesce(concat('message_key in (', literals, ') and ', header, ' = ''base64'''), 'false');

    while i < json_length(header_names) do
        set name = json_extract(header_names, concat('$[', i, ']')), i = i + 1;
        call outbox_erase_list(concat('header ', left(name, 40)), json_extract(headers, concat('$.', name)), literals);
        call outbox_erase_header(name, header);
        set wanted = nullif(concat_ws(' or ', wanted, concat(header, ' in (', literals, ')')), '');
    end while;

    call outbox_erase_list('ids', json_extract(doc, '$.ids'), literals);
    select max(if(j.id regexp '^[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}\\z', null, j.id)),
           group_concat('x''', replace(if(length(j.id) = char_length(j.id), j.id, ''), '-', ''), '''')
      into wrong, literals
      from json_table(doc, '$.ids[*]' columns (id longtext character set utf8mb4 path '$')) j;
    set wanted = nullif(concat_ws(' or ', wanted, concat('id in (', literals, ')')), '');
    if wrong is not null then
        call outbox_reject(concat('subjects: id ', json_quote(left(wrong, 60)), ' is not a UUID'));
    elseif wanted is null then
        call outbox_reject('subjects: there is no subject: pass a key, a header value or an id');
    end if;
end$$
create procedure if not exists outbox_erase_waiting(
    items text character set ascii, source longtext character set ascii, is_tombstone text character set ascii,
    shows bool, out found longtext character set ascii, inout tombstones bigint)
begin
    call outbox_erase_select('1', concat(source, ' and ', is_tombstone), found);
    set tombstones = tombstones + json_length(found);
    call outbox_erase_select(items, concat(source, ' and not ', is_tombstone), found);
    if shows then
        call outbox_erase_show(source);
    end if;
end$$
create procedure if not exists outbox_erase_show(source longtext character set ascii)
begin
    set @outbox_query = concat('select ''row'', id, message_key, headers from ', source);
    prepare outbox_query from @outbox_query;
    set @outbox_query = null;
    execute outbox_query;
    deallocate prepare outbox_query;
end$$
create procedure if not exists outbox_erase_newer(matching longtext character set ascii, out found longtext character set ascii)
begin
    declare lowest, bound bigint;
    declare discards longblob default @outbox_discard_unsent;
    -- With many gaps, the one entry has the lowest number in its third place.
    select least(h.high_n + 1, coalesce(min(if(g.last_n < 0, g.since, g.first_n)), h.high_n + 1)) into lowest
      from outbox_head h left join json_table(convert(h.gaps using utf8mb4), '$[*]' columns (
               first_n bigint path '$[0]', last_n bigint path '$[1]', since bigint path '$[2]')) g on true
     group by h.high_n;
    insert into outbox_message (id, topic, content_type, created_at, expires_at, payload)
    values ('', 'outbox.erase', 'application/x-outbox-erased', utc_timestamp(6), '1970-01-01', '');
    set bound = last_insert_id();
    call outbox_erase_select('n, 0', concat(
        'outbox_message force index (primary) where n >= ', coalesce(lowest, 0), ' and n < ', bound, ' and ', matching,
        if(version() like '%MariaDB%', ' lock in share mode', ' for share'), ' skip locked'), found);
    set @outbox_discard_unsent = 1;
    delete from outbox_message where n = bound;
    set @outbox_discard_unsent = discards;
    update json_table(found, '$[*]' columns (n bigint path '$[0]')) j
           straight_join outbox_message m force index (primary) on m.n = j.n
       set m.content_type = 'application/x-outbox-erased';
end$$
create procedure if not exists outbox_erase_spare(inout messages longtext character set ascii, inout tombstones bigint)
begin
    declare marked, waiting, spared longtext character set ascii;
    select coalesce(json_arrayagg(json_array(j.n)), '[]') into marked
      from json_table(messages, '$[*]' columns (n bigint path '$[0]', is_tombstone int path '$[1]')) j
     where j.is_tombstone;
    call outbox_erase_unsent(marked, false, waiting);
    select coalesce(json_arrayagg(json_array(n)), '[]') into spared from (
        select j.n from json_table(waiting, '$[*]' columns (n bigint path '$[1]')) j
        union
        select j.n from json_table(marked, '$[*]' columns (n bigint path '$[0]')) j
               straight_join outbox_message m force index (primary) on m.n = j.n
         where (select count(*) from outbox_route r
                 where m.topic like replace(replace(r.pattern, x'5f', x'5c5f'), x'2a', x'25')) = 0) either;
    set tombstones = tombstones + json_length(spared);
    select coalesce(json_arrayagg(json_array(n)), '[]') into messages from (
        select n from (
            select j.n, 0 as stays from json_table(messages, '$[*]' columns (n bigint path '$[0]')) j
            union all
            select j.n, 1 from json_table(spared, '$[*]' columns (n bigint path '$[0]')) j) both_lists
         group by n having max(stays) = 0) remaining;
end$$
create procedure if not exists outbox_erase_inbox(
    wanted longtext character set ascii, copies longtext character set ascii, covered longtext character set ascii,
    own longblob, others longtext character set ascii, shows bool, out found longtext character set ascii)
begin
    declare envelope text character set ascii default
        'if(json_valid(convert(envelope using utf8mb4)), convert(envelope using utf8mb4), null)';
    declare store, marked, judged longtext character set ascii;
    call outbox_erase_header('"outbox-store"', store);
    call outbox_erase_header('"outbox-tombstone"', marked);
    -- MariaDB miscomputes a JSON function that it pushes down into a derived table. A limit prevents that.
    set judged = concat(
        '(select c.*, case when not is_copy and not (is_wanted and (is_covered or is_ours)) then null ',
        'when not is_ours then ''store'' when not is_copy and not is_covered then ''topic'' ',
        'when is_tombstone then ''tombstone'' else ''erase'' end as verdict ',
        'from (select h.*, ', store, ' as store, (', wanted, ') is true as is_wanted, ',
        '(', covered, ') is not false as is_covered, ',
        '(', store, ' in (', concat_ws(',', concat('x''', hex(own), ''''), others), ')) is not false as is_ours, ',
        '((', copies, ') is true and (', store, ' = x''', hex(own), ''') is not false) as is_copy, ',
        '(is_empty and message_key is not null and (is_marked or ', marked, ' = ''true'')) is true as is_tombstone ',
        'from (select consumer, message_id as id, id as letter, topic, record_key as message_key, headers, ',
        'length(payload) = 0 as is_empty, false as is_marked from outbox_inbox_dead ',
        'union all ',
        'select consumer, message_id, null, cast(json_unquote(json_extract(', envelope, ', ''$.topic'')) as binary), ',
        'record_key, cast(json_extract(', envelope, ', ''$.headers'') as binary), length(payload) = 0, ',
        'cast(json_extract(', envelope, ', ''$.tombstone'') as binary) = ''true'' ',
        'from outbox_inbox_deferred where not blocked) h limit 9223372036854775807) c) v where verdict ');
    call outbox_erase_select('hex(consumer), hex(id), letter, verdict, hex(store)', concat(judged, 'is not null'), found);
    if shows then
        call outbox_erase_show(concat(judged, 'in (''erase'', ''tombstone'')'));
    end if;
end$$
drop procedure if exists outbox_erase_condition$$
create procedure if not exists outbox_erase_condition(p_subjects longblob, out request longtext character set ascii)
begin
    declare has_transaction bool default true;
    declare continue handler for 1305 set has_transaction = false;
    call outbox_check_text('subjects', p_subjects, 1073741824);
    if @@autocommit then
        savepoint outbox_begin;
        release savepoint outbox_begin;
    end if;
    set request = concat(';', has_transaction, hex(p_subjects));
end$$
drop procedure if exists outbox_erase_rows$$
create procedure if not exists outbox_erase_rows(
    request longtext character set ascii, dry_run bool, out counts text character set ascii)
begin
    declare has_transaction bool default substring(request, 2, 1) = '1';
    declare doc longtext character set utf8mb4 default convert(unhex(substring(request, 3)) using utf8mb4);
    declare shows, has_snapshot, has_ids, has_headers bool;
    declare own longblob;
    declare wanted, decoded, covered, renamed, others, matching, is_tombstone, copies longtext character set ascii;
    declare is_whole text character set ascii default
        '(content_type = ''application/x-outbox-erased'' and expires_at = ''1970-01-01'') is not true';
    declare has_content text character set ascii default
        'outbox_prepared where digest <> x''00000000000000000000000000000000'' and ';
    declare timers, prepared, messages, edited, found, held, silent, waiting longtext character set ascii;
    declare locked, unsent, edits, dead_letters, other_stores, other_topics, captured bigint;
    declare tombstones bigint default 0;
    declare failed_since datetime(6);

    call outbox_erase_subjects(doc, wanted, decoded);
    call outbox_erase_topics('topics', json_extract(doc, '$.topics'), covered);
    call outbox_erase_topics('inbox_topics', json_extract(doc, '$.inbox_topics'), renamed);
    call outbox_erase_list('inbox_stores', json_extract(doc, '$.inbox_stores'), others);
    call outbox_erase_header('"outbox-tombstone"', is_tombstone);
    select coalesce(cast(json_unquote(json_extract(doc, '$.store')) as binary), max(name), cast(database() as binary))
      into own from outbox_store;
    set matching = concat('(', wanted, ') and (', coalesce(covered, 'true'), ')'),
        is_tombstone = concat('((length(payload) = 0 and message_key is not null and ', is_tombstone, ' = ''true'') is true)'),
        shows = cast(json_extract(doc, '$.details') as binary) <=> 'true',
        has_ids = json_length(doc, '$.ids') > 0, has_headers = json_length(doc, '$.headers') > 0;
    -- MariaDB 10 has another name for this variable.
    call outbox_erase_select('1', concat('dual where @@', if(version() like '10.%MariaDB%', 'tx', 'transaction'),
                                         '_isolation = ''REPEATABLE-READ'''), found);
    set has_snapshot = has_transaction and json_length(found) > 0;

    -- Timers and prepared messages come first: one that becomes a message meanwhile is found below.
    call outbox_erase_waiting('hex(name), hex(id)', concat('outbox_timer where ', matching), is_tombstone,
                              shows, timers, tombstones);
    call outbox_erase_waiting('hex(id)', concat(has_content, matching),
                              concat('(state = ''prepared'' and ', is_tombstone, ')'), shows, prepared, tombstones);
    if not dry_run then
        delete t from json_table(timers, '$[*]' columns (name text path '$[0]', id char(32) path '$[1]')) j
               straight_join outbox_timer t force index (primary) on t.name = unhex(j.name) and t.id = unhex(j.id);
        select count(*) into locked from json_table(prepared, '$[*]' columns (id char(32) path '$[0]')) j
               straight_join outbox_prepared p force index (primary) on p.id = unhex(j.id)
          /*!80000 for update of p */ /*M! for update */;
    end if;

    call outbox_erase_select(concat('n, if(', is_tombstone, ', 1, 0)'),
                             concat('outbox_message where ', is_whole, ' and ', matching), messages);
    set edited = concat(
        '(select m.n, null as id, m.topic, null as message_key, e.headers from outbox_edited e ',
        'straight_join outbox_run r force index (primary) ',
        'on r.seq_block = e.seq div 64 and e.seq between r.first_seq and r.last_seq ',
        'straight_join outbox_message m force index (primary) on m.n = r.first_n + e.seq - r.first_seq ',
        'limit 9223372036854775807) c where ', matching);
    call outbox_erase_select('n, 0', edited, found);
    if shows then
        call outbox_erase_show(edited);
        select distinct 'row', if(has_ids, m.id, null), m.message_key, if(has_headers, m.headers, null)
          from json_table(messages, '$[*]' columns (n bigint path '$[0]')) j
               straight_join outbox_message m force index (primary) on m.n = j.n;
    end if;
    set messages = json_merge_preserve(messages, found);
    if not dry_run then
        select count(*) into locked from outbox_lock where name = 'operator' for update;
        if has_transaction then
            call outbox_erase_newer(concat(is_whole, ' and not ', is_tombstone, ' and ', matching), found);
            set messages = json_merge_preserve(messages, found);
        end if;
    end if;
    call outbox_erase_spare(messages, tombstones);

    select coalesce(concat('id in (', group_concat('x''', hex(m.id), ''''), ')'), 'false') into copies
      from json_table(messages, '$[*]' columns (n bigint path '$[0]')) j
           straight_join outbox_message m force index (primary) on m.n = j.n;
    call outbox_erase_select('hex(id)', concat(
        has_content, '(', copies, ' or ', matching, ' and not (state = ''prepared'' and ', is_tombstone, '))'), prepared);
    call outbox_erase_inbox(concat(wanted, ' or ', decoded), copies,
                            if(covered is null, 'true', concat_ws(' or ', covered, renamed)), own, others, shows, held);
    select count(if(j.verdict = 'erase', 1, null)), tombstones + count(if(j.verdict = 'tombstone', 1, null)),
           count(if(j.verdict = 'store', 1, null)), count(if(j.verdict = 'topic', 1, null))
      into dead_letters, tombstones, other_stores, other_topics
      from json_table(held, '$[*]' columns (verdict varchar(9) path '$[3]')) j;
    select count(*) into captured from outbox_capture;
    if shows then
        select 'store', null, own, null;
        select 'captured_table', null, concat(table_schema, '.', table_name), null
          from outbox_capture order by table_schema, table_name;
        select distinct 'other_store', null, unhex(j.store), null
          from json_table(held, '$[*]' columns (verdict varchar(9) path '$[3]', store text path '$[4]')) j
         where j.verdict = 'store';
        select 'message', m.id, null, null from json_table(messages, '$[*]' columns (n bigint path '$[0]')) j
               straight_join outbox_message m force index (primary) on m.n = j.n
         where dry_run;
    end if;

    if not dry_run then
        update json_table(prepared, '$[*]' columns (id char(32) path '$[0]')) j
               straight_join outbox_prepared p force index (primary) on p.id = unhex(j.id)
           set p.message_key = null, p.payload = '', p.headers = null, p.content_type = '', p.digest = '',
               p.last_answer = null, p.state = if(p.state = 'prepared', 'rolled_back', p.state),
               p.decided_at = coalesce(p.decided_at, utc_timestamp(6));

        select coalesce(json_arrayagg(json_array(j.consumer, j.id, j.letter)), '[]') into held
          from json_table(held, '$[*]' columns (consumer varchar(126) path '$[0]', id char(32) path '$[1]',
                                                letter bigint path '$[2]', verdict varchar(9) path '$[3]')) j
         where j.verdict = 'erase';
        -- outbox_inbox_final keeps the broker's copy of a deferred message from being applied.
        insert ignore into outbox_inbox_final (consumer, message_id, copy)
        select d.consumer, d.message_id, d.copy
          from json_table(held, '$[*]' columns (consumer varchar(126) path '$[0]', id char(32) path '$[1]',
                                                letter bigint path '$[2]')) j
               straight_join outbox_inbox_deferred d force index (message)
            on d.consumer = unhex(j.consumer) and d.message_id = unhex(j.id)
         where j.letter is null or d.blocked;
        delete d from json_table(held, '$[*]' columns (consumer varchar(126) path '$[0]', id char(32) path '$[1]',
                                                       letter bigint path '$[2]')) j
               straight_join outbox_inbox_deferred d force index (message)
            on d.consumer = unhex(j.consumer) and d.message_id = unhex(j.id)
         where j.letter is null or d.blocked;
        select min(d.dead_at) into failed_since from json_table(held, '$[*]' columns (id bigint path '$[2]')) j
               straight_join outbox_inbox_dead d force index (primary) on d.id = j.id;
        delete d from json_table(held, '$[*]' columns (id bigint path '$[2]')) j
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
            'unsent ', unsent, ', timers ', json_length(timers), ', prepared ', json_length(prepared), ', edits ', edits,
            ', dead letters ', dead_letters), json_length(messages), @outbox_actor);
    end if;
    -- MariaDB's json_object would quote the variables.
    set counts = concat('{"messages": ', json_length(messages), ', "unsent": ', unsent,
                        ', "timers": ', json_length(timers), ', "prepared": ', json_length(prepared),
                        ', "edits": ', edits, ', "dead_letters": ', dead_letters, ', "tombstones": ', tombstones,
                        ', "other_stores": ', other_stores, ', "other_topics": ', other_topics,
                        ', "captured_tables": ', captured, if(has_snapshot, ', "from_snapshot": true', ''), '}');
end$$
call outbox_add('outbox_inbox_deferred', 'changed_at', concat(
    'column changed_at datetime default ''1970-01-01'' on update current_timestamp invisible, ',
    'add column expires_at datetime(6) invisible, add column bytes int invisible, ',
    'add column trouble tinyint invisible, add column troubled_at datetime(6) invisible, ',
    'add key attention (consumer, changed_at, expires_at), modify login varbinary(512)'))$$
create table if not exists outbox_inbox_lane (
    consumer varbinary(63)  not null,
    lane     binary(16)     not null,
    -- Of its first row: 0 it can run, 1 it has a due time, 2 it blocks the lane.
    state    tinyint        not null,
    -- The process that has leased it, or empty.
    run      varbinary(16)  not null,
    -- When the lease ends. Without one, the first row's due time, or else its enqueue time.
    ready_at datetime(6)    not null,
    -- The first and the last position.
    head     bigint         not null,
    tail     bigint         not null,
    login    varbinary(512),
    -- When its first row or its state last changed.
    since    datetime(6)    not null,
    primary key (consumer, lane),
    key ready (consumer, state, run, ready_at, head, tail, login)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_inbox_queue (
    consumer    varbinary(63) not null primary key,
    appended_at datetime(6)
) engine = InnoDB row_format = dynamic$$
create table if not exists outbox_inbox_fence (
    consumer    varbinary(63)  not null,
    incarnation varbinary(255) not null,
    destination varbinary(255) not null,
    epoch       bigint         not null,
    primary key (consumer, incarnation, destination)
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_inbox_restart()
begin
    commit and no chain no release;
    set transaction isolation level read committed;
    start transaction;
end$$
create procedure if not exists outbox_inbox_enter(lock_seconds int, out saved varbinary(64))
begin
    set saved = concat(@@session.group_concat_max_len, ' ', @@session.innodb_lock_wait_timeout);
    -- MariaDB's json_arrayagg stops at this length.
    set session group_concat_max_len = 16777216, session innodb_lock_wait_timeout = lock_seconds;
    call outbox_inbox_restart();
end$$
create procedure if not exists outbox_inbox_leave(saved varbinary(64))
begin
    if saved is not null then
        set session group_concat_max_len = cast(substring_index(saved, ' ', 1) as unsigned),
            session innodb_lock_wait_timeout = cast(substring_index(saved, ' ', -1) as unsigned);
    end if;
end$$
create procedure if not exists outbox_inbox_split(
    field longblob, given longblob, out list longtext character set ascii)
begin
    if length(given) > 0 then
        if length(given) % 32 > 0 or convert(given using latin1) regexp '[^0-9a-fA-F]' then
            call outbox_reject(concat(field, ' must consist of 32 hex digits for each entry'));
        end if;
        select json_arrayagg(json_array(convert(substring(given, j.n * 32 - 31, 32) using ascii)))
          into list
          from json_table(concat('[0', repeat(',0', length(given) div 32 - 1), ']'), '$[*]'
                          columns (n for ordinality)) j;
    end if;
end$$
create procedure if not exists outbox_inbox_store_lane(
    p_key longblob, doc longblob, path varchar(32) character set ascii, out own binary(16))
begin
    if p_key is not null and locate('outbox-store', doc) > 0 then
        if json_valid(convert(doc using utf8mb4)) then
            set own = unhex(concat(left(sha2(p_key, 256), 16), left(sha2(concat(nullif(cast(json_unquote(
                json_extract(convert(doc using utf8mb4), path)) as binary), ''), x'0a', p_key), 256), 16)));
        end if;
    end if;
end$$
create procedure if not exists outbox_inbox_open_lane(
    p_consumer varbinary(63), p_key longblob, p_headers longblob, inout its_lane binary(16))
comment 'revised'
begin
    declare own binary(16);
    declare is_shared bool;
    call outbox_inbox_store_lane(p_key, p_headers, '$."outbox-store"', own);
    if own is not null then
        -- The outbox_inbox_claim_one of migration 4 keeps order only if stores share a key's lane.
        select count(*) = 0 into is_shared from information_schema.routines
         where routine_schema = database() and routine_name = 'outbox_inbox_claim_one'
           and routine_comment = 'revised';
        select if(min(position) is null and not is_shared, own, its_lane) into own
          from outbox_inbox_deferred where consumer = p_consumer and lane = its_lane;
        set its_lane = own;
    end if;
end$$
create procedure if not exists outbox_inbox_open_lanes(
    p_consumer varbinary(63), inout messages longtext character set ascii, p_data longblob)
comment 'revised'
begin
    -- 64 digits for each lane to replace: that one, and the lane without a store.
    declare pairs longblob;
    declare place int default 1;
    declare is_shared bool;
    if locate('outbox-store', p_data) > 0 then
        select count(*) = 0 into is_shared from information_schema.routines
         where routine_schema = database() and routine_name = 'outbox_inbox_claim_one'
           and routine_comment = 'revised';
        select group_concat(concat(k.own, k.plain) separator '') into pairs
          from (select distinct cast(right(j.reference, 32) as binary) as own,
                       cast(left(sha2(substring(p_data, j.start + 1, j.key_size), 256), 32) as binary) as plain
                  from json_table(messages, '$[*]' columns (
                           reference char(96) character set ascii path '$[0]', start bigint path '$[4]',
                           key_size bigint path '$[5]')) j) k
         where k.own <> k.plain and length(k.own) = 32
           and (is_shared or
               (select t.position from outbox_inbox_deferred t force index (primary)
                 where t.consumer = p_consumer and t.lane = unhex(k.plain)
                 order by t.consumer, t.lane, t.position limit 1) is not null);
    end if;
    while place < length(pairs) do
        set messages = replace(messages, convert(concat(substring(pairs, place, 32), '"') using ascii),
                               convert(concat(substring(pairs, place + 32, 32), '"') using ascii)),
            place = place + 64;
    end while;
end$$
create procedure if not exists outbox_inbox_lock_rows(
    p_consumer varbinary(63), inout list longtext character set ascii)
begin
    if list is not null then
        select json_arrayagg(json_array(j.lane, d.position)) into list
          from json_table(list, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                   position bigint path '$[1]')) j
               straight_join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position
          /*!80000 for update of d skip locked */ /*M! for update skip locked */;
    end if;
end$$
create procedure if not exists outbox_inbox_examine(
    p_consumer varbinary(63), lanes longtext character set ascii, releases bool)
begin
    declare heads, freed longtext character set ascii;
    declare emptied, stopped int;
    while lanes is not null do
        -- One snapshot decides, because handlers delete rows meanwhile.
        select json_arrayagg(json_array(e.lane, d.position, e.tail,
                   if(d.blocked, 2, if(d.due_at is null, 0, 1)),
                   timestampdiff(microsecond, '1970-01-01', coalesce(d.due_at, d.created_at)),
                   hex(d.login), hex(d.message_id))),
               sum(d.position is null), sum(d.blocked)
          into heads, emptied, stopped
          from (select u.lane,
                       (select f.position from outbox_inbox_deferred f force index (primary)
                         where f.consumer = p_consumer and f.lane = unhex(u.lane)
                         order by f.consumer, f.lane, f.position limit 1) as head,
                       (select f.position from outbox_inbox_deferred f force index (primary)
                         where f.consumer = p_consumer and f.lane = unhex(u.lane)
                         order by f.consumer desc, f.lane desc, f.position desc limit 1) as tail
                  from (select distinct j.lane from json_table(lanes, '$[*]'
                            columns (lane char(32) character set ascii path '$[0]')) j) u
                 limit 1000000) e
               left join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(e.lane) and d.position = e.head;
        if emptied > 0 then
            delete l
              from json_table(heads, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                       head bigint path '$[1]')) j
                   straight_join outbox_inbox_lane l force index (primary)
                on l.consumer = p_consumer and l.lane = unhex(j.lane)
             where j.head is null;
        end if;
        -- Assignments see the ones before them.
        insert into outbox_inbox_lane (consumer, lane, state, run, ready_at, head, tail, login, since)
        select p_consumer, unhex(j.its_lane), j.its_state, '',
               cast('1970-01-01' as datetime(6)) + interval j.micros microsecond, j.its_head,
               j.its_tail, unhex(j.its_login), utc_timestamp(6)
          from json_table(heads, '$[*]' columns (its_lane char(32) character set ascii path '$[0]',
                   its_head bigint path '$[1]', its_tail bigint path '$[2]', its_state int path '$[3]',
                   micros bigint path '$[4]', its_login varchar(1024) character set ascii path '$[5]')) j
         where j.its_head is not null
            on duplicate key update
            since = if(state = j.its_state and head = j.its_head, since, utc_timestamp(6)),
            run = if(releases, '', run),
            ready_at = if(run = '', cast('1970-01-01' as datetime(6)) + interval j.micros microsecond,
                          ready_at),
            state = j.its_state, head = j.its_head, tail = j.its_tail, login = unhex(j.its_login);
        set freed = null;
        if stopped > 0 then
            select json_arrayagg(json_array(j.lane, j.head)) into freed
              from json_table(heads, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                       head bigint path '$[1]', state int path '$[3]',
                       id char(32) character set ascii path '$[6]')) j
             where j.state = 2
               and ((select count(*) from outbox_inbox_dead x
                      where x.consumer = p_consumer and x.message_id = unhex(j.id)) = 0
                    or (select count(*) from outbox_inbox i
                         where i.consumer = p_consumer and i.message_id = unhex(j.id)) > 0);
            call outbox_inbox_lock_rows(p_consumer, freed);
        end if;
        if freed is not null then
            delete d
              from json_table(freed, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                       position bigint path '$[1]')) j
                   straight_join outbox_inbox_deferred d force index (primary)
                on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position
             where d.blocked;
        end if;
        set lanes = freed;
    end while;
end$$
create procedure if not exists outbox_inbox_adopt(p_consumer varbinary(63))
begin
    declare list longtext character set ascii;
    insert into outbox_inbox_queue (consumer) values (p_consumer)
        on duplicate key update consumer = consumer;
    select json_arrayagg(json_array(hex(d.lane), d.position)) into list
      from (select lane, position from outbox_inbox_deferred force index (attention)
             where consumer = p_consumer and changed_at is not null and blocked is not null
             limit 5000) d;
    call outbox_inbox_lock_rows(p_consumer, list);
    if list is not null then
        update json_table(list, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                   position bigint path '$[1]')) j
               straight_join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position
           set d.changed_at = null, d.bytes = length(d.payload) + length(d.envelope);
        call outbox_inbox_examine(p_consumer, list, false);
    end if;
    select json_arrayagg(json_array(hex(d.lane), d.position)) into list
      from (select lane, position from outbox_inbox_deferred force index (attention)
             where consumer = p_consumer and changed_at is null and expires_at <= utc_timestamp(6)
               and blocked is not null limit 5000) d;
    call outbox_inbox_lock_rows(p_consumer, list);
    if list is not null then
        delete d
          from json_table(list, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                   position bigint path '$[1]')) j
               straight_join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position
         where d.expires_at <= utc_timestamp(6);
        call outbox_inbox_examine(p_consumer, list, false);
    end if;
end$$
create procedure if not exists outbox_inbox_stale_lanes(
    p_consumer varbinary(63), most int, out lanes longtext character set ascii)
begin
    declare middle binary(16) default random_bytes(16);
    select json_arrayagg(json_array(hex(l.lane))) into lanes
      from ((select lane, state, run, head from outbox_inbox_lane force index (primary)
              where consumer = p_consumer and lane >= middle order by lane limit most)
            union all
            (select lane, state, run, head from outbox_inbox_lane force index (primary)
              where consumer = p_consumer and lane < middle order by lane desc limit most)) l
           left join outbox_inbox_deferred d force index (primary)
        on d.consumer = p_consumer and d.lane = l.lane and d.position = l.head
     where l.state > 0 and l.run = ''
       and (d.position is null or d.blocked
            and ((select count(*) from outbox_inbox_dead x
                   where x.consumer = p_consumer and x.message_id = d.message_id) = 0
                 or (select count(*) from outbox_inbox i
                      where i.consumer = p_consumer and i.message_id = d.message_id) > 0));
end$$
create procedure if not exists outbox_inbox_renew(
    p_consumer varbinary(63), p_run binary(16), held longtext character set ascii)
begin
    declare ended longtext character set ascii;
    select json_arrayagg(json_array(hex(e.lane))) into ended
      from (select b.lane
              from (select l.lane, false as is_held from outbox_inbox_lane l force index (ready)
                     where l.consumer = p_consumer and l.state in (0, 1, 2) and l.run > ''
                       and (l.run = p_run or l.ready_at <= utc_timestamp(6)) and l.since is not null
                    union all
                    select cast(unhex(j.lane) as binary(16)), true
                      from json_table(coalesce(held, '[]'), '$[*]'
                               columns (lane char(32) character set ascii path '$[0]')) j) b
             group by b.lane having max(b.is_held) = 0) e;
    call outbox_inbox_examine(p_consumer, ended, true);
    if held is not null then
        -- A lease is written at most once a second.
        update json_table(held, '$[*]' columns (lane char(32) character set ascii path '$[0]')) j
               straight_join outbox_inbox_lane l force index (primary)
            on l.consumer = p_consumer and l.lane = unhex(j.lane)
           set l.run = p_run, l.ready_at = utc_timestamp(6) + interval 5 second
         where l.run = '' or l.ready_at <= utc_timestamp(6) + interval if(l.run = p_run, 4, 0) second;
    end if;
end$$
create procedure if not exists outbox_inbox_candidates(
    p_consumer varbinary(63), me varbinary(512), room int, out lanes longtext character set ascii)
begin
    declare fresh, retries, depth, fresh_rows int;
    select (select count(*) from (
                select 1 from outbox_inbox_lane force index (ready)
                 where consumer = p_consumer and state = 0 and run = '' and (login <> me) is not true
                 limit room) f),
           (select count(*) from (
                select 1 from outbox_inbox_lane force index (ready)
                 where consumer = p_consumer and state = 1 and run = '' and (login <> me) is not true
                   and ready_at <= utc_timestamp(6) and since is not null limit room) r)
      into fresh, retries;
    -- A lane gives more than 64 rows only if few lanes can run.
    set depth = greatest(64, ceil(room / greatest(fresh, 1)));
    if retries > room div 2 then
        select coalesce(sum(least(f.tail - f.head + 1, depth)), 0) into fresh_rows
          from (select head, tail from outbox_inbox_lane force index (ready)
                 where consumer = p_consumer and state = 0 and run = '' and (login <> me) is not true
                 order by ready_at limit room) f;
        set retries = least(retries, greatest(room div 2, room - fresh_rows));
    end if;
    select json_arrayagg(json_array(hex(c.lane), c.head, c.taken, c.n)) into lanes
      from (select r.lane, r.head, 1 as taken, row_number() over (order by r.ready_at, r.lane) as n
              from (select lane, head, ready_at from outbox_inbox_lane force index (ready)
                     where consumer = p_consumer and state = 1 and run = '' and (login <> me) is not true
                       and ready_at <= utc_timestamp(6) and since is not null
                     order by ready_at limit retries) r
            union all
            select s.lane, s.head, least(s.size, room - s.through + s.size), s.through
              from (select f.lane, f.head, f.size,
                           retries + sum(f.size) over (order by f.ready_at, f.lane
                                                       rows unbounded preceding) as through
                      from (select lane, head, ready_at, least(tail - head + 1, depth) as size
                              from outbox_inbox_lane force index (ready)
                             where consumer = p_consumer and state = 0 and run = ''
                               and (login <> me) is not true order by ready_at limit room) f) s
             where s.through - s.size < room) c;
end$$
create procedure if not exists outbox_inbox_choose(
    p_consumer varbinary(63), me varbinary(512), room int, out lanes longtext character set ascii)
begin
    declare candidates, others longtext character set ascii;
    declare rounds int default 0;
    repeat
        call outbox_inbox_candidates(p_consumer, me, room, candidates);
        select json_arrayagg(json_array(j.lane, j.head, j.taken, j.n)) into lanes
          from json_table(coalesce(candidates, '[]'), '$[*]' columns (
                   lane char(32) character set ascii path '$[0]', head bigint path '$[1]',
                   taken int path '$[2]', n int path '$[3]')) j
               straight_join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.head
         where (d.blocked or d.login <> me or d.due_at > utc_timestamp(6)
                or d.expires_at <= utc_timestamp(6)) is not true
          /*!80000 for update of d skip locked */ /*M! for update skip locked */;
        set others = null, rounds = rounds + 1;
        if json_length(candidates) > coalesce(json_length(lanes), 0) then
            select json_arrayagg(json_array(o.lane, o.head)) into others
              from (select j.lane, j.head
                      from json_table(json_merge_preserve(candidates, coalesce(lanes, '[]')), '$[*]'
                               columns (lane char(32) character set ascii path '$[0]',
                                        head bigint path '$[1]')) j
                     group by j.lane, j.head having count(*) = 1) o;
            call outbox_inbox_examine(p_consumer, others, false);
            -- A lane that has not changed is being applied without a lease. It steps aside for 1 s.
            update json_table(others, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                       head bigint path '$[1]')) j
                   straight_join outbox_inbox_lane l force index (primary)
                on l.consumer = p_consumer and l.lane = unhex(j.lane)
               set l.run = x'00', l.ready_at = utc_timestamp(6) + interval 1 second
             where l.head = j.head and (l.login <> me) is not true
               and (l.state = 0 or l.state = 1 and l.ready_at <= utc_timestamp(6));
        end if;
    until others is null or rounds = 8 end repeat;
end$$
create procedure if not exists outbox_inbox_lease(
    p_consumer varbinary(63), p_run binary(16), me varbinary(512), room int,
    out chosen longtext character set ascii)
begin
    declare lanes longtext character set ascii;
    declare any_alone bool;
    call outbox_inbox_choose(p_consumer, me, room, lanes);
    if lanes is not null then
        -- Each row is found by its key. A range would read the rest of a long lane.
        select json_arrayagg(json_array(s.lane, s.position, s.attempts, s.n, s.k)), max(s.alone)
          into chosen, any_alone
          from (select r.*, sum(r.size) over (order by r.n, r.k rows unbounded preceding) as through
                  from (select j.lane, j.n, o.k, d.position, d.attempts, d.alone,
                               coalesce(d.bytes, 65536) as size,
                               sum(o.k > 1 and (d.blocked or d.login <> me or d.due_at is not null
                                                or d.expires_at <= utc_timestamp(6)) is true)
                                   over (partition by j.n order by o.k rows unbounded preceding) as stops
                          from json_table(lanes, '$[*]' columns (
                                   lane char(32) character set ascii path '$[0]', head bigint path '$[1]',
                                   taken int path '$[2]', n int path '$[3]')) j
                               straight_join json_table(concat('[0', repeat(',0', j.taken - 1), ']'),
                                                        '$[*]' columns (k for ordinality)) o
                               straight_join outbox_inbox_deferred d force index (primary)
                            on d.consumer = p_consumer and d.lane = unhex(j.lane)
                               and d.position = j.head + cast(o.k as signed) - 1) r
                 where r.stops = 0) s
         where s.through - s.size < 16777216;
    end if;
    if chosen is not null then
        update json_table(chosen, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                   k int path '$[4]')) j
               straight_join outbox_inbox_lane l force index (primary)
            on l.consumer = p_consumer and l.lane = unhex(j.lane)
           set l.run = p_run, l.ready_at = utc_timestamp(6) + interval 5 second
         where j.k = 1;
    end if;
    if any_alone then
        -- outbox_inbox_due knows no leases. If two processes began such a row at once, each would
        -- take the other's attempt for a crash.
        update json_table(chosen, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                   position bigint path '$[1]', k int path '$[4]')) j
               straight_join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position
           set d.due_at = utc_timestamp(6) + interval 2 second
         where j.k = 1 and d.alone;
    end if;
end$$
create procedure if not exists outbox_inbox_fetch(
    p_consumer longblob, p_run longblob, p_held longblob, p_max_rows bigint)
begin
    declare room int default least(greatest(p_max_rows, 0), 4096);
    declare held, stale, chosen longtext character set ascii;
    declare me varbinary(512);
    declare saved varbinary(64);
    declare has_work bool;
    declare exit handler for sqlexception begin
        if saved is not null then
            rollback;
        end if;
        call outbox_inbox_leave(saved);
        resignal;
    end;
    call outbox_check_consumer(p_consumer);
    if (p_run is not null and p_max_rows >= 0) is not true then
        call outbox_reject('run must not be null, and max_rows must be 0 or more');
    end if;
    call outbox_parse_id('run', p_run);
    call outbox_inbox_login(me);
    call outbox_inbox_enter(10, saved);
    call outbox_inbox_split('held', p_held, held);
    if room > 0 then
        call outbox_inbox_stale_lanes(p_consumer, 16, stale);
    end if;
    select held is not null or stale is not null
        or not exists (select 1 from outbox_inbox_queue where consumer = p_consumer)
        or exists (select 1 from outbox_inbox_lane force index (ready)
                    where consumer = p_consumer and state = 0 and run = '' and (login <> me) is not true)
        or exists (select 1 from outbox_inbox_lane force index (ready)
                    where consumer = p_consumer and state = 1 and run = '' and (login <> me) is not true
                      and ready_at <= utc_timestamp(6) and since is not null)
        or exists (select 1 from outbox_inbox_lane force index (ready)
                    where consumer = p_consumer and state in (0, 1, 2) and run > ''
                      and (run = p_run or ready_at <= utc_timestamp(6)) and since is not null)
        or exists (select 1 from outbox_inbox_deferred force index (attention)
                    where consumer = p_consumer and changed_at is not null and blocked is not null)
        or exists (select 1 from outbox_inbox_deferred force index (attention)
                    where consumer = p_consumer and changed_at is null
                      and expires_at <= utc_timestamp(6) and blocked is not null)
      into has_work;
    if has_work then
        call outbox_inbox_adopt(p_consumer);
        if stale is not null then
            call outbox_inbox_examine(p_consumer, stale, false);
            -- Letters are often deleted in bulk.
            call outbox_inbox_stale_lanes(p_consumer, 1000, stale);
            call outbox_inbox_examine(p_consumer, stale, false);
        end if;
        call outbox_inbox_renew(p_consumer, p_run, held);
        if room > 0 then
            call outbox_inbox_lease(p_consumer, p_run, me, room, chosen);
        end if;
        -- The rows are sent after the commit, so that the caller can claim them at once.
        call outbox_inbox_restart();
    end if;
    select lower(hex(concat(d.message_id, d.copy, d.lane))) as reference, d.attempts, d.alone,
           d.record_partition as `partition`, d.record_offset as `offset`, d.record_key as `key`,
           d.payload, d.envelope
      from json_table(coalesce(chosen, '[]'), '$[*]' columns (
               lane char(32) character set ascii path '$[0]', position bigint path '$[1]',
               attempts int path '$[2]', n int path '$[3]')) c
           straight_join outbox_inbox_deferred d force index (primary)
        on d.consumer = p_consumer and d.lane = unhex(c.lane) and d.position = c.position
     where d.attempts = c.attempts and not d.blocked
     order by c.n, c.position;
    commit and no chain no release;
    call outbox_inbox_leave(saved);
end$$
create procedure if not exists outbox_inbox_requeue(
    p_consumer longblob, p_reference longblob, p_topic longblob, p_partition bigint, p_offset bigint,
    p_key longblob, p_payload longblob, p_content_type longblob, p_headers longblob,
    p_envelope longblob, p_created_ms bigint, p_attempts int, p_error longblob, p_retry_ms bigint,
    p_ticket longblob, p_max_attempts int, p_uses_attempt bool, p_block_key bool)
begin
    declare crashes_max int default 3;
    declare its_id binary(16) default unhex(substring(p_reference, 1, 32));
    declare its_copy binary(16) default unhex(substring(p_reference, 33, 32));
    declare its_lane binary(16) default unhex(substring(p_reference, 65, 32));
    declare blocks bool default p_block_key and p_key is not null;
    declare has_failed bool default p_error is not null and p_uses_attempt is not false;
    declare failures int default coalesce(p_attempts, 0) + has_failed;
    declare outcome varchar(7) character set ascii default 'done';
    declare is_committed bool;
    declare accepted, due, since datetime(6);
    declare own_trouble, its_trouble tinyint;
    declare own_lane binary(16);
    declare own_position, place bigint;
    declare own_attempts, own_crashes, own_blocked, interruption, crashed, matches int;
    declare problem longblob;
    declare me varbinary(512);
    declare continue handler for not found begin end;
    call outbox_check_consumer(p_consumer);
    work: begin
        -- The lock waits for another process that is applying the message.
        select accepted_at into accepted from outbox_inbox
         where consumer = p_consumer and message_id = its_id lock in share mode;
        select lane, position into own_lane, own_position from outbox_inbox_deferred
         where consumer = p_consumer and message_id = its_id;
        if own_position is not null then
            select attempts, crashes, blocked, trouble, troubled_at
              into own_attempts, own_crashes, own_blocked, own_trouble, since
              from outbox_inbox_deferred
             where consumer = p_consumer and lane = own_lane and position = own_position
               and message_id = its_id
               for update;
            if own_blocked is null then
                set own_position = null, own_lane = null;
            end if;
        end if;
        set is_committed = coalesce(
            cast(timestampdiff(microsecond, '1970-01-01', accepted) as binary) = p_ticket, false);

        select count(*) into matches from outbox_inbox_final
         where consumer = p_consumer and message_id = its_id and copy = its_copy;
        if matches > 0 then
            leave work;
        elseif is_committed then
            delete from outbox_inbox where consumer = p_consumer and message_id = its_id;
            set failures = coalesce(p_attempts, 0) + (p_error is not null);
        elseif accepted is not null then
            if own_position is not null then
                delete from outbox_inbox_deferred
                 where consumer = p_consumer and lane = own_lane and position = own_position;
            end if;
            leave work;
        elseif not (p_attempts <=> if(not own_blocked, own_attempts, null)) then
            leave work;
        end if;

        select interrupted into interruption from outbox_inbox_started
         where consumer = p_consumer and message_id = its_id;
        if interruption is not null then
            delete from outbox_inbox_started where consumer = p_consumer and message_id = its_id;
        end if;
        set interruption = if(p_error is null, coalesce(interruption, 0), 0);
        set crashed = if(not own_blocked, own_crashes, 0) + (interruption = 2);
        set problem = left(case
            when is_committed then concat('the handler ended its transaction with a commit, so part ',
                'of its effect may be stored. Hint: leave commit and rollback to the consumer, and ',
                'run no DDL. It reported: ', p_error)
            when interruption > 0 then 'the process ended while its handler ran'
            else p_error end, 4096);
        set outcome = if(
            is_committed or has_failed and (p_retry_ms is null or failures >= p_max_attempts)
            or interruption = 2 and (crashed >= crashes_max or failures + crashed >= p_max_attempts),
            'dead', 'waiting');

        if own_position is null then
            call outbox_inbox_open_lane(p_consumer, p_key, p_headers, its_lane);
        end if;
        if outcome = 'dead' then
            set p_headers = coalesce(p_headers, '{}');
            if json_valid(convert(p_headers using utf8mb4)) then
                set p_headers = if(blocks,
                    json_set(convert(p_headers using utf8mb4), '$."outbox-blocks-key"', 'true'),
                    json_remove(convert(p_headers using utf8mb4), '$."outbox-blocks-key"'));
            end if;
            call outbox_inbox_drop_letters(p_consumer, its_id, p_topic, p_partition, p_offset);
            call outbox_dead_letter(p_consumer, its_id, p_topic, p_partition, p_offset, p_key,
                p_payload, p_content_type, p_headers, failures + crashed, problem);
            insert into outbox_inbox_final values (p_consumer, its_id, its_copy);
            if not blocks then
                if own_position is not null then
                    delete from outbox_inbox_deferred
                     where consumer = p_consumer and lane = own_lane and position = own_position;
                end if;
                leave work;
            end if;
            set p_key = null, p_payload = '', p_envelope = '';
        elseif p_error is not null or interruption > 0 then
            set its_trouble = case
                when p_error is not null and not has_failed then if(p_retry_ms is null, 3, 2)
                when failures + crashed
                     >= greatest(1, least(p_max_attempts - 1, ceil(p_max_attempts * 0.75))) then 1 end;
            if since is null or (own_trouble <=> 3) <> (its_trouble <=> 3) then
                set since = utc_timestamp(6);
            end if;
            set due = utc_timestamp(6) + interval 1000 * case
                when p_error is null then 1000
                when p_retry_ms is not null then greatest(0, least(p_retry_ms, 1000000000000))
                else greatest(1000, least(30000, timestampdiff(second, since, utc_timestamp(6)) * 500))
                end microsecond;
        end if;

        set since = if(due is null, null, since);
        call outbox_inbox_login(me);
        if own_position is null then
            select coalesce(if(is_committed, min(position) - 1, max(position) + 1), 0) into place
              from outbox_inbox_deferred where consumer = p_consumer and lane = its_lane;
            insert into outbox_inbox_deferred
                (consumer, lane, position, message_id, copy, record_partition, record_offset,
                 record_key, payload, envelope, created_at, attempts, crashes, alone, blocked, due_at,
                 error, login, trouble, troubled_at)
            values (p_consumer, its_lane, place, its_id, its_copy, p_partition, p_offset, p_key,
                    coalesce(p_payload, ''), p_envelope,
                    cast('1970-01-01' as datetime(6))
                        + interval greatest(0, least(p_created_ms, 200000000000000)) * 1000 microsecond,
                    failures, crashed, interruption > 0, outcome = 'dead', due, problem, me,
                    its_trouble, since);
        else
            update outbox_inbox_deferred
               set copy = its_copy, record_partition = p_partition, record_offset = p_offset,
                   record_key = p_key, payload = coalesce(p_payload, ''), envelope = p_envelope,
                   attempts = failures, crashes = crashed, alone = interruption > 0,
                   blocked = outcome = 'dead', due_at = due, error = problem,
                   login = if(login is null and not own_blocked, null, me), trouble = its_trouble,
                   troubled_at = since, expires_at = if(outcome = 'dead', null, expires_at),
                   changed_at = utc_timestamp()
             where consumer = p_consumer and lane = own_lane and position = own_position;
        end if;
    end work;
    select outcome, failures + crashed as attempts, problem as error;
end$$
create procedure if not exists outbox_inbox_insert(
    p_consumer varbinary(63), messages longtext character set ascii, p_data longblob,
    out verdicts longtext character set ascii)
begin
    declare epoch_start datetime(6) default '1970-01-01';
    -- 53 bytes for each message: its verdict, lane and position. `r` replaces a row that blocks a key.
    declare plan longblob;
    declare lanes longtext character set ascii;
    declare invalid int;
    select group_concat(p.verdict, cast(p.lane as binary),
                        lpad(coalesce(p.own, p.tail + p.nth, p.nth - 1), 20, ' ')
                        order by p.n separator ''),
           group_concat(replace(p.verdict, 'r', 'a') order by p.n separator ''),
           json_arrayagg(json_array(p.lane)), sum(p.is_invalid)
      into plan, verdicts, lanes, invalid
      from (select v.*, cast(row_number() over (partition by v.lane, v.verdict order by v.n) as signed) as nth
              from (select m.n, m.lane, m.own, m.tail, m.is_invalid,
                           case when m.settled is not null then m.settled
                                when row_number() over (partition by m.id, m.settled order by m.n) > 1 then 'w'
                                when m.own is null then 'a' else 'r' end as verdict
                      from (select j.n, left(j.reference, 32) as id, d.position as own,
                                   hex(coalesce(d.lane, unhex(right(j.reference, 32)))) as lane,
                                   case when i.message_id is not null then 'd'
                                        when f.message_id is not null then 'f'
                                        when not d.blocked then 'w' end as settled,
                                   (select t.position from outbox_inbox_deferred t force index (primary)
                                     where t.consumer = p_consumer and t.lane = unhex(right(j.reference, 32))
                                     order by t.consumer desc, t.lane desc, t.position desc limit 1) as tail,
                                   (length(unhex(j.reference)) = 48 and length(j.reference) = 96
                                    and least(j.start, coalesce(j.key_size, 0), j.size, j.envelope_size) >= 0
                                    and j.start + coalesce(j.key_size, 0) + j.size + j.envelope_size
                                        <= length(p_data)) is not true as is_invalid
                              from json_table(messages, '$[*]' columns (n for ordinality,
                                       reference varchar(97) character set ascii path '$[0]',
                                       start bigint path '$[4]', key_size bigint path '$[5]',
                                       size bigint path '$[6]', envelope_size bigint path '$[7]')) j
                                   left join outbox_inbox i force index (primary)
                                on i.consumer = p_consumer and i.message_id = unhex(left(j.reference, 32))
                                   left join outbox_inbox_final f force index (primary)
                                on f.consumer = p_consumer and f.message_id = unhex(left(j.reference, 32))
                                   and f.copy = unhex(substring(j.reference, 33, 32))
                                   left join outbox_inbox_deferred d force index (message)
                                on d.consumer = p_consumer and d.message_id = unhex(left(j.reference, 32))
                             limit 1000000) m) v) p;
    if invalid > 0 then
        call outbox_reject('messages: a reference must have 96 hex digits, and its bytes must be within data');
    end if;
    if locate('r', plan) > 0 then
        -- The dead letter stays until the message is applied.
        delete d
          from json_table(messages, '$[*]' columns (n for ordinality,
                   reference char(96) character set ascii path '$[0]')) j
               straight_join outbox_inbox_deferred d force index (message)
            on d.consumer = p_consumer and d.message_id = unhex(left(j.reference, 32))
         where substring(plan, j.n * 53 - 52, 1) = 'r' and d.blocked;
    end if;
    insert into outbox_inbox_deferred
        (consumer, lane, position, message_id, copy, record_partition, record_offset, record_key,
         payload, envelope, created_at, attempts, crashes, alone, blocked, changed_at, expires_at, bytes)
    select p_consumer, unhex(substring(plan, j.n * 53 - 51, 32)),
           cast(substring(plan, j.n * 53 - 19, 20) as signed),
           unhex(left(j.reference, 32)), unhex(substring(j.reference, 33, 32)), 0, j.seq,
           substring(p_data, j.start + 1, j.key_size),
           substring(p_data, j.start + coalesce(j.key_size, 0) + 1, j.size),
           substring(p_data, j.start + coalesce(j.key_size, 0) + j.size + 1, j.envelope_size),
           epoch_start + interval greatest(0, least(j.created_ms, 200000000000000)) * 1000 microsecond,
           0, 0, false, false, null,
           epoch_start + interval greatest(0, least(j.expires_ms, 200000000000000)) * 1000 microsecond,
           j.size + j.envelope_size
      from json_table(messages, '$[*]' columns (n for ordinality,
               reference char(96) character set ascii path '$[0]', seq bigint path '$[1]',
               created_ms bigint path '$[2]', expires_ms bigint path '$[3]', start bigint path '$[4]',
               key_size bigint path '$[5]', size bigint path '$[6]', envelope_size bigint path '$[7]')) j
     where substring(plan, j.n * 53 - 52, 1) in ('a', 'r');
    call outbox_inbox_examine(p_consumer, lanes, false);
end$$
create procedure if not exists outbox_inbox_append(
    p_consumer longblob, p_incarnation longblob, p_destination longblob, p_epoch bigint,
    p_messages longblob, p_data longblob)
begin
    declare runnable_max int default 10000;
    declare messages longtext character set ascii default convert(coalesce(p_messages, '[]') using ascii);
    declare outcome varchar(6) character set ascii default 'ok';
    declare verdicts longtext character set ascii default '';
    declare newest, runnable bigint;
    declare saved varbinary(64);
    -- outbox_inbox_requeue locks no lane, and may take the same position or message.
    declare exit handler for 1062 begin
        rollback;
        call outbox_inbox_leave(saved);
        signal sqlstate '40001' set mysql_errno = 1213,
            message_text = 'a consumer changed its queue at the same time. Hint: call again';
    end;
    declare exit handler for sqlexception begin
        if saved is not null then
            rollback;
        end if;
        call outbox_inbox_leave(saved);
        resignal;
    end;
    call outbox_check_consumer(p_consumer);
    if (case when json_valid(messages) then json_type(messages) = 'ARRAY' end) is not true then
        call outbox_reject('messages must be a JSON array');
    elseif p_epoch is null and json_length(messages) > 0 then
        call outbox_reject('epoch is null: only an empty batch needs none');
    elseif p_epoch is not null
           and (length(p_incarnation) <= 255 and length(p_destination) <= 255) is not true
    then
        call outbox_reject('incarnation and destination must not be null or longer than 255 bytes');
    end if;
    call outbox_inbox_enter(2, saved);
    if p_epoch is not null then
        call outbox_inbox_adopt(p_consumer);
        select max(f.epoch) into newest from outbox_inbox_fence f
         where f.consumer = p_consumer and f.incarnation = p_incarnation
           and f.destination = p_destination;
        if newest > p_epoch then
            set outcome = 'fenced';
        elseif not newest <=> p_epoch then
            replace into outbox_inbox_fence values (p_consumer, p_incarnation, p_destination, p_epoch);
        end if;
    end if;
    if outcome = 'ok' then
        select sum(l.tail - l.head + 1) into runnable
          from (select head, tail from outbox_inbox_lane force index (ready)
                 where consumer = p_consumer and state = 0 limit runnable_max) l;
        if runnable >= runnable_max then
            set outcome = 'full';
        elseif json_length(messages) > 0 then
            call outbox_inbox_open_lanes(p_consumer, messages, p_data);
            call outbox_inbox_insert(p_consumer, messages, p_data, verdicts);
            update outbox_inbox_queue set appended_at = utc_timestamp(6) where consumer = p_consumer;
        end if;
    end if;
    commit and no chain no release;
    call outbox_inbox_leave(saved);
    select outcome, if(outcome = 'fenced', newest, p_epoch) as epoch, verdicts;
end$$
create procedure if not exists outbox_inbox_queue_letter(
    p_letter bigint, p_payload longblob, p_headers longblob, own bigint)
begin
    declare its_consumer varbinary(63);
    declare its_id, its_lane binary(16);
    declare its_key, its_payload, its_envelope longblob;
    declare doc, its_topic, its_type, token longtext character set utf8mb4 collate utf8mb4_bin;
    declare its_partition int;
    declare its_offset, place bigint;
    select consumer, message_id, record_partition, record_offset, record_key,
           coalesce(p_payload, payload), convert(coalesce(p_headers, headers) using utf8mb4),
           convert(topic using utf8mb4), convert(content_type using utf8mb4)
      into its_consumer, its_id, its_partition, its_offset, its_key, its_payload, doc, its_topic, its_type
      from outbox_inbox_dead where id = p_letter;
    if (case when json_valid(doc) then json_type(doc) = 'OBJECT' end) is not true then
        call outbox_reject('headers must be a JSON object whose values are strings');
    end if;
    select count(*) into place
      from json_table(coalesce(json_extract(doc, '$.*'), '[]'), '$[*]' columns (item json path '$')) j
     where not json_type(j.item) <=> 'STRING';
    if place > 0 then
        call outbox_reject('headers must be a JSON object whose values are strings');
    end if;
    set token = concat(timestampdiff(microsecond, '1970-01-01', utc_timestamp(6)), ' ',
                       convert(its_consumer using utf8mb4));
    set doc = json_set(json_remove(doc, '$."outbox-blocks-key"'), '$."outbox-redrive"', token);
    -- MariaDB's json_object would quote the variables.
    set its_envelope = concat(
        '{"topic": ', json_quote(its_topic), ', "content_type": ',
        if(its_type is null, 'null', json_quote(its_type)), ', "headers": ', doc,
        ', "raw_headers": null, "time": "', date_format(utc_timestamp(6), '%Y-%m-%dT%H:%i:%s.%fZ'),
        '", "tombstone": ', if(length(its_payload) = 0 and
            json_unquote(json_extract(doc, '$."outbox-tombstone"')) = 'true', 'true', 'false'), '}');
    select coalesce(max(lane), unhex(left(sha2(its_key, 256), 32)), its_id) into its_lane
      from outbox_inbox_deferred where consumer = its_consumer and message_id = its_id;
    if own is null then
        call outbox_inbox_open_lane(its_consumer, its_key, doc, its_lane);
    end if;
    select coalesce(own, max(position) + 1, 0) into place from outbox_inbox_deferred
     where consumer = its_consumer and lane = its_lane;
    delete from outbox_inbox_deferred where consumer = its_consumer and lane = its_lane and position = own;
    insert into outbox_inbox_deferred
        (consumer, lane, position, message_id, copy, record_partition, record_offset, record_key,
         payload, envelope, created_at, attempts, crashes, alone, blocked)
    values
        (its_consumer, its_lane, place, its_id,
         unhex(left(sha2(concat(its_payload, x'0a', cast(coalesce(json_unquote(json_extract(
             doc, '$."outbox-redelivery"')), '') as binary), x'0a', cast(token as binary)), 256), 32)),
         its_partition, its_offset, its_key, its_payload, its_envelope, utc_timestamp(6), 0, 0, false,
         false);
end$$
create procedure if not exists outbox_inbox_redrive(
    p_letter bigint, p_payload longblob, p_headers longblob)
begin
    declare outcome varchar(9) character set ascii;
    declare its_consumer varbinary(63);
    declare its_id varbinary(16);
    declare own_position bigint;
    declare has_reader, own_blocked, is_there, is_applied int;
    declare saved varbinary(64);
    declare exit handler for sqlexception begin
        rollback;
        call outbox_inbox_leave(saved);
        resignal;
    end;
    call outbox_inbox_enter(10, saved);
    select max(consumer), max(message_id) into its_consumer, its_id
      from outbox_inbox_dead where id = p_letter;
    if its_consumer is not null then
        call outbox_check_consumer(its_consumer);
        -- These wait for a handler that is applying a resent copy. The lanes are not locked yet.
        select count(*) into is_applied from outbox_inbox
         where consumer = its_consumer and message_id = its_id lock in share mode;
        select count(*) into has_reader from outbox_inbox_queue where consumer = its_consumer for update;
        select max(position), max(blocked) into own_position, own_blocked from outbox_inbox_deferred
         where consumer = its_consumer and message_id = its_id for update;
        select count(*) into is_there from outbox_inbox_dead where id = p_letter for update;
    end if;
    set outcome = case
        when (is_there > 0) is not true then 'missing'
        when length(its_id) <> 16 then 'no_id'
        when not has_reader then 'no_reader'
        when is_applied then 'applied'
        when not own_blocked then 'waiting'
        else 'queued' end;
    if outcome = 'queued' then
        call outbox_inbox_queue_letter(p_letter, p_payload, p_headers, own_position);
    end if;
    if outcome in ('queued', 'applied') then
        delete from outbox_inbox_dead where id = p_letter;
    end if;
    commit and no chain no release;
    call outbox_inbox_leave(saved);
    select p_letter as letter, outcome;
end$$
create procedure if not exists outbox_inbox_release(
    p_consumer longblob, p_message_ids longblob, p_lanes longblob)
begin
    declare its_id, its_lane binary(16);
    declare first_position, marker bigint;
    declare place int default 1;
    declare given longblob default concat(coalesce(p_message_ids, ''), coalesce(p_lanes, ''));
    call outbox_check_consumer(p_consumer);
    if length(p_message_ids) % 32 > 0 or length(given) % 32 > 0
       or convert(given using latin1) regexp '[^0-9a-fA-F]'
    then
        call outbox_reject('message_ids and lanes must consist of 32 hex digits for each entry');
    end if;
    while place < length(given) do
        set its_lane = unhex(substring(given, place, 32));
        if place < length(p_message_ids) then
            set its_id = its_lane;
            select max(d.lane), max(if(d.blocked and x.id is null, d.position, null)) into its_lane, marker
              from outbox_inbox_deferred d
                   left join outbox_inbox_dead x on x.consumer = p_consumer and x.message_id = its_id
             where d.consumer = p_consumer and d.message_id = its_id;
            delete from outbox_inbox_deferred
             where consumer = p_consumer and lane = its_lane and position = marker and blocked;
        end if;
        select min(position) into first_position from outbox_inbox_deferred
         where consumer = p_consumer and lane = its_lane;
        update outbox_inbox_deferred set changed_at = utc_timestamp()
         where consumer = p_consumer and lane = its_lane and position = first_position;
        set place = place + 32;
    end while;
end$$
create procedure if not exists outbox_inbox_queues()
begin
    declare name, next_name varbinary(63) default '';
    declare figures longtext character set ascii default '';
    declare one longtext character set ascii;
    consumers: loop
        select min(c.consumer) into next_name
          from ((select consumer from outbox_inbox_deferred where consumer > name order by consumer limit 1)
                union all
                (select consumer from outbox_inbox_fence where consumer > name order by consumer limit 1)) c;
        if next_name is null then
            leave consumers;
        end if;
        set name = next_name;
        select json_array(hex(name),
                   sum(h.size - h.blocked), sum(if(h.kind = 'ready', h.size, 0)),
                   min(h.oldest), min(if(h.kind = 'ready', h.oldest, null)),
                   sum(h.kind in ('retrying', 'exhausted')), sum(h.kind = 'exhausted'),
                   sum(h.kind = 'postponed'), sum(h.kind = 'unavailable'),
                   min(if(h.kind = 'unavailable', h.troubled_at, null)),
                   substring(min(if(h.kind = 'unavailable', concat(h.troubled_at, hex(h.message_id)), null)), 27),
                   sum(h.blocked), min(if(h.kind = 'exhausted', h.troubled_at, null)),
                   min(if(h.kind = 'ready', h.since, null)))
          into one
          from (select d.message_id, d.blocked, d.troubled_at,
                       coalesce((select k.since from outbox_inbox_lane k force index (primary)
                                  where k.consumer = name and k.lane = l.lane and k.state = 0),
                                utc_timestamp(6)) as since,
                       (select t.position from outbox_inbox_deferred t force index (primary)
                         where t.consumer = name and t.lane = l.lane
                         order by t.consumer desc, t.lane desc, t.position desc limit 1)
                       - d.position + 1 as size,
                       if(not d.blocked, d.created_at,
                          (select t.created_at from outbox_inbox_deferred t force index (primary)
                            where t.consumer = name and t.lane = l.lane and not t.blocked
                            order by t.consumer, t.lane, t.position limit 1)) as oldest,
                       case when d.blocked then 'blocked' when d.due_at is null then 'ready'
                            else coalesce(elt(d.trouble, 'exhausted', 'postponed', 'unavailable'), 'retrying')
                       end as kind
                  from ((select lane from outbox_inbox_lane force index (ready)
                          where consumer = name and state = 0 and run = '' order by ready_at limit 10000)
                        union
                        (select lane from outbox_inbox_lane force index (ready)
                          where consumer = name and state = 1 and run = '' order by ready_at limit 10000)
                        union
                        (select lane from outbox_inbox_lane force index (ready)
                          where consumer = name and state = 2 and run = '' order by ready_at limit 10000)
                        union
                        (select lane from outbox_inbox_lane force index (ready)
                          where consumer = name and state in (0, 1, 2) and run > '' and since is not null
                          limit 10000)
                        union
                        (select lane from outbox_inbox_deferred force index (attention)
                          where consumer = name and changed_at is not null and blocked is not null
                          limit 10000)) l
                       straight_join outbox_inbox_deferred d force index (primary)
                    on d.consumer = name and d.lane = l.lane
                       and d.position = (select t.position from outbox_inbox_deferred t force index (primary)
                                          where t.consumer = name and t.lane = l.lane
                                          order by t.consumer, t.lane, t.position limit 1)
                 limit 1000000) h;
        set figures = concat(figures, ',', one);
    end loop;
    select convert(unhex(j.consumer) using utf8mb4) as consumer, coalesce(j.waiting, 0) as waiting,
           coalesce(j.runnable, 0) as runnable, j.oldest_at, j.oldest_runnable_at,
           coalesce(j.retrying, 0) as retrying, coalesce(j.near_exhaustion, 0) as near_exhaustion,
           coalesce(j.postponed, 0) as postponed, coalesce(j.unavailable, 0) as unavailable,
           j.unavailable_since,
           (select d.error from outbox_inbox_deferred d
             where d.consumer = unhex(j.consumer) and d.message_id = unhex(j.longest)) as unavailable_reason,
           coalesce(j.blocked_keys, 0) as blocked_keys,
           (select count(*) > 0 from outbox_inbox_fence f where f.consumer = unhex(j.consumer))
               as has_destination,
           (select q.appended_at from outbox_inbox_queue q where q.consumer = unhex(j.consumer)) as appended_at,
           (select max(p.seen_at) from outbox_inbox_process p where p.consumer = unhex(j.consumer)) as seen_at,
           j.failing_since, j.runnable_since
      from json_table(concat('[', substring(figures, 2), ']'), '$[*]' columns (n for ordinality,
               consumer varchar(126) character set ascii path '$[0]', waiting bigint path '$[1]',
               runnable bigint path '$[2]', oldest_at datetime(6) path '$[3]',
               oldest_runnable_at datetime(6) path '$[4]', retrying bigint path '$[5]',
               near_exhaustion bigint path '$[6]', postponed bigint path '$[7]',
               unavailable bigint path '$[8]', unavailable_since datetime(6) path '$[9]',
               longest char(32) character set ascii path '$[10]', blocked_keys bigint path '$[11]',
               failing_since datetime(6) path '$[12]', runnable_since datetime(6) path '$[13]')) j
     order by j.n;
end$$
drop procedure if exists outbox_check_cron$$
create procedure if not exists outbox_check_cron(p_cron longblob)
work: begin
    declare months varchar(47) character set latin1
        default 'jan,feb,mar,apr,may,jun,jul,aug,sep,oct,nov,dec';
    declare weekdays varchar(27) character set latin1 default 'sun,mon,tue,wed,thu,fri,sat';
    declare body, parts, part, span, low_text, high_text varchar(513) character set latin1;
    declare place, lowest, highest, low, high, step int default 0;
    declare first_day int default 31;
    declare longest_month int default 0;
    declare is_relative bool default false;
    declare invalid blob default concat('cron "', left(p_cron, 40), '" is invalid: ');
    call outbox_check_text('cron', p_cron, 512);
    set body = trim(regexp_replace(convert(p_cron using latin1), '[ \t\n\r]+', ' '));
    if cast(body as binary) in ('@hourly', '@daily', '@weekly', '@monthly', '@yearly') then
        leave work;
    elseif length(body) - length(replace(body, ' ', '')) <> 4 then
        call outbox_reject(concat(invalid, 'give 5 fields: minute hour day-of-month month day-of-week'));
    end if;
    while place < 5 do
        set place = place + 1, lowest = place in (3, 4), highest = elt(place, 59, 23, 31, 12, 7),
            parts = concat(lower(substring_index(substring_index(body, ' ', place), ' ', -1)), ',');
        if place in (3, 5) and parts = '?,' then
            set parts = '*,';
        end if;
        each_part: while parts <> '' do
            set part = substring_index(parts, ',', 1), parts = substring(parts, length(part) + 2),
                span = substring_index(part, '/', 1), low = null,
                low_text = substring_index(span, '-', 1), high_text = substring_index(span, '-', -1);
            if place = 3 and part collate latin1_bin regexp '[lw]' then
                if part collate latin1_bin not regexp
                    '^(l(-0*([1-9]|[12][0-9]|30))?w?|0*([1-9]|[12][0-9]|3[01])w)\\z'
                then
                    call outbox_reject(concat(invalid, 'day of month "', left(part, 12),
                                              '" is not L, L-N, LW or NW'));
                end if;
                set first_day = least(first_day, if(part like 'l%', 1, 0)
                        + cast(concat('0', regexp_replace(part, '[^0-9]', '')) as unsigned)),
                    is_relative = true;
                iterate each_part;
            elseif place = 5 and part collate latin1_bin regexp '#|l\\z' then
                if part collate latin1_bin not regexp
                    '^(0*[0-7]|sun|mon|tue|wed|thu|fri|sat)(l|#[1-5])\\z'
                then
                    call outbox_reject(concat(invalid, 'day of week "', left(part, 12),
                                              '" is not one day with L or #1 to #5'));
                end if;
                set is_relative = true;
                iterate each_part;
            end if;
            -- A range of months has two names or two numbers. A single name has no step.
            if part collate latin1_bin regexp concat('^(', case place
                when 4 then '[a-z]{3}\\z|[a-z]{3}-[a-z]{3}|'
                when 5 then '([a-z]{3}|[0-9]{1,9})(-([a-z]{3}|[0-9]{1,9}))?|' else '' end,
                '[*]|[0-9]{1,9}(-[0-9]{1,9})?)(/[0-9]{1,9})?\\z')
            then
                set step = if(span = part, 1, substring_index(part, '/', -1));
                if span = '*' then
                    set low = lowest, high = highest;
                else
                    set low = case when ascii(low_text) < 58 then low_text
                                   when place = 4 then find_in_set(low_text, months)
                                   else find_in_set(low_text, weekdays) - 1 end,
                        high = case when span <> part and span = low_text then highest
                                    when ascii(high_text) < 58 then high_text
                                    when place = 4 then find_in_set(high_text, months)
                                    else find_in_set(high_text, weekdays) - 1 end;
                end if;
            end if;
            -- A range of weekdays may wrap around.
            if (low between lowest and highest and high between lowest and highest and step > 0
                and (place = 5 or low <= high and step <= highest)) is not true
            then
                call outbox_reject(concat(invalid,
                    elt(place, 'minute', 'hour', 'day of month', 'month', 'day of week'), ' "',
                    left(part, 12), '" is not *, N or A-B[/STEP] in ', lowest, ' to ', highest));
            elseif place = 3 then
                set first_day = least(first_day, low);
            end if;
            while place = 4 and low <= high do
                set longest_month = greatest(longest_month, day(last_day(concat('2000-', low, '-01')))),
                    low = low + step;
            end while;
        end while;
    end while;
    -- A restricted day of week is sufficient by itself.
    if is_relative and concat(substring_index(substring_index(body, ' ', 3), ' ', -1), ' ',
                              substring_index(body, ' ', -1)) regexp '[*][/,]|,[*]'
    then
        call outbox_reject(concat(invalid, 'with L, W or #, a * must be alone in its day field'));
    elseif first_day > longest_month and left(substring_index(body, ' ', -1), 1) in ('*', '?') then
        call outbox_reject(concat(invalid, 'none of its months has such a day'));
    end if;
end$$
create procedure if not exists outbox_wait_for_timer(
    p_name longblob, p_seconds int, out v_topic longblob, out v_key longblob)
begin
    declare v_hash binary(16);
    declare is_strict, is_free bool;
    declare continue handler for not found begin end;
    set innodb_lock_wait_timeout = p_seconds;
    set transaction isolation level read committed;
    start transaction;
    select topic, message_key into v_topic, v_key from outbox_timer where name = p_name for update;
    select max(strict) into is_strict from outbox_topic where name = v_topic;
    if is_strict and v_key is not null then
        set v_hash = unhex(left(sha2(concat(v_topic, ' ', v_key), 256), 32));
        select count(*) into is_free from outbox_strict_key where hash = v_hash for update skip locked;
        if not is_free then
            rollback;
            set transaction isolation level read committed;
            start transaction;
            insert into outbox_strict_key (hash, created_at) values (v_hash, utc_timestamp(6))
                on duplicate key update hash = hash;
            -- The key's writers wait meanwhile.
            set innodb_lock_wait_timeout = least(p_seconds, 3);
            select count(*) into is_free from outbox_timer where name = p_name for update;
        end if;
    end if;
end$$
create procedure if not exists outbox_fire_held_timer(p_timer longtext character set ascii, p_seconds int)
begin
    declare v_name, v_id, v_topic, v_key, v_type, v_headers, v_payload, v_problem longblob;
    declare v_occurrence_id longblob;
    declare v_occurrence varchar(32) character set utf8mb4;
    declare v_rejection text character set utf8mb4;
    declare v_since, v_fire_at, v_next_since, v_next_fire_at datetime(6);
    declare is_due bool default false;
    declare fired int default 0;
    declare callers_timeout bigint default @@innodb_lock_wait_timeout;
    declare exit handler for sqlexception begin
        rollback;
        set innodb_lock_wait_timeout = callers_timeout;
        resignal;
    end;
    call outbox_check_writable();
    select unhex(j.name), unhex(j.id), j.since, j.fire_at, j.next_since, j.next_fire_at,
           unhex(j.problem), unhex(j.occurrence_id), j.occurrence
      into v_name, v_id, v_since, v_fire_at, v_next_since, v_next_fire_at, v_problem,
           v_occurrence_id, v_occurrence
      from json_table(p_timer, '$' columns (
               name varchar(1024) character set ascii path '$.name',
               id char(32) character set ascii path '$.id',
               since datetime(6) path '$.since',
               fire_at datetime(6) path '$.fire_at',
               next_since datetime(6) path '$.next_since',
               next_fire_at datetime(6) path '$.next_fire_at',
               problem text character set ascii path '$.problem',
               occurrence_id char(32) character set ascii path '$.occurrence_id',
               occurrence varchar(32) character set ascii path '$.occurrence')) j;
    work: begin
        declare exit handler for 1205 begin rollback; set fired = null; end;
        declare exit handler for 1213 begin rollback; set fired = 0; end;
        declare continue handler for not found begin end;
        call outbox_wait_for_timer(v_name, p_seconds, v_topic, v_key);
        set innodb_lock_wait_timeout = 1;
        if v_topic is not null then
            select topic = v_topic and message_key <=> v_key and fire_at <= utc_timestamp(6)
                   and if(cron is null, v_next_fire_at is null, v_next_fire_at is not null
                          and id = v_id and since = v_since and fire_at = v_fire_at),
                   id, content_type, headers, payload
              into is_due, v_id, v_type, v_headers, v_payload
              from outbox_timer where name = v_name for update skip locked;
        end if;
        if not is_due then
            leave work;
        elseif v_next_fire_at is null or v_occurrence is not null then
            begin
                declare exit handler for sqlstate '22023'
                    get diagnostics condition 1 v_rejection = message_text;
                if v_occurrence is not null then
                    call outbox_check_headers('', v_headers);
                    set v_id = v_occurrence_id,
                        v_headers = json_set(convert(coalesce(v_headers, '{}') using utf8mb4),
                                             '$."outbox-occurrence"', v_occurrence);
                end if;
                call outbox_enqueue_bytes(v_topic, v_payload, v_type, v_key, v_headers, null, null, v_id);
                set fired = 1;
            end;
        end if;
        if v_rejection is not null then
            update outbox_timer set problem = v_rejection, fire_at = utc_timestamp(6) + interval 1 minute
             where name = v_name;
        elseif v_next_fire_at is null then
            delete from outbox_timer where name = v_name;
        else
            update outbox_timer set since = v_next_since, fire_at = v_next_fire_at, problem = v_problem
             where name = v_name;
        end if;
    end;
    commit;
    set innodb_lock_wait_timeout = callers_timeout;
    select fired;
end$$
insert ignore into outbox_migrations values (5, 'changes', true,
    'c68bb71e4334f41c0e8aca61925aee4df5dc79a793d50a2403614fa93c036e32299b2456edff5dc889cf61ed4625cd54',
    utc_timestamp(6))$$
create procedure if not exists outbox_inbox_append_lanes(
    p_consumer longblob, p_incarnation longblob, p_destination longblob, p_epoch bigint,
    p_messages longblob, p_data longblob)
begin
    declare messages longtext character set ascii
        default convert(coalesce(p_messages, '[]') using ascii);
    declare verdicts longtext character set ascii default '';
    declare newest bigint;
    declare is_full bool;
    declare saved varbinary(64);
    -- outbox_inbox_requeue locks no lane, and may take the same position or message.
    declare exit handler for 1062 begin
        call outbox_inbox_abort(saved);
        signal sqlstate '40001' set mysql_errno = 1213,
            message_text = 'a consumer changed its queue at the same time. Hint: call again';
    end;
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_check_consumer(p_consumer);
    if (case when json_valid(messages) then json_type(messages) = 'ARRAY' end) is not true then
        call outbox_reject('messages must be a JSON array');
    elseif p_epoch is null and json_length(messages) > 0 then
        call outbox_reject('epoch is null: only an empty batch needs none');
    end if;
    call outbox_inbox_enter(2, saved);
    if p_epoch is not null then
        call outbox_inbox_adopt(p_consumer);
        call outbox_inbox_append_fence(p_consumer, p_incarnation, p_destination, p_epoch, newest);
    end if;
    call outbox_inbox_append_is_full(p_consumer, is_full);
    if newest = p_epoch and not is_full and json_length(messages) > 0 then
        call outbox_inbox_open_lanes(p_consumer, messages, p_data);
        call outbox_inbox_insert(p_consumer, messages, p_data, verdicts);
        update outbox_inbox_queue set appended_at = utc_timestamp(6) where consumer = p_consumer;
    end if;
    commit and no chain no release;
    call outbox_inbox_leave(saved);
    select case when newest > p_epoch then 'fenced' when is_full then 'full' else 'ok' end
               as outcome,
           newest as epoch, verdicts;
end$$
create procedure if not exists outbox_inbox_append_fence(
    p_consumer varbinary(63), p_incarnation longblob, p_destination longblob, p_epoch bigint,
    out newest bigint)
begin
    if (length(p_incarnation) <= 255 and length(p_destination) <= 255) is not true then
        call outbox_reject('incarnation and destination must not be null or longer than 255 bytes');
    end if;
    select max(epoch) into newest from outbox_inbox_fence
     where consumer = p_consumer and incarnation = p_incarnation and destination = p_destination;
    if newest is null or newest < p_epoch then
        replace into outbox_inbox_fence values (p_consumer, p_incarnation, p_destination, p_epoch);
        set newest = p_epoch;
    end if;
end$$
create procedure if not exists outbox_inbox_append_is_full(
    p_consumer varbinary(63), out is_full bool)
begin
    declare runnable_max int default 10000;
    declare is_read bool;
    select count(*) > 0 into is_read from outbox_inbox_process
     where consumer = p_consumer and seen_at > utc_timestamp(6) - interval 5 minute;
    select coalesce(sum(if(is_read, least(l.size, if(l.run = '', 10, 1)), l.size)), 0)
           >= runnable_max
      into is_full
      from (select run, tail - head + 1 as size from outbox_inbox_lane force index (ready)
             where consumer = p_consumer and state = 0 limit runnable_max) l;
end$$
create procedure if not exists outbox_inbox_abort(saved varbinary(64))
begin
    if saved is not null then
        rollback and no chain no release;
        call outbox_inbox_leave(saved);
    end if;
end$$
create procedure if not exists outbox_inbox_claim_recorded(
    p_consumer longblob, p_references longblob, p_attempts int, p_timeout_ms bigint)
begin
    -- Fewer messages are cheaper one by one.
    declare batch_min int default 4;
    declare accepted datetime(6) default utc_timestamp(6);
    declare refs, letters longblob;
    declare places, queued longtext character set ascii;
    call outbox_inbox_unpack(p_consumer, p_references, refs, places);
    if length(refs) >= 48 * batch_min then
        call outbox_inbox_predict(p_consumer, refs, places, p_attempts, true, letters, queued);
    end if;
    if letters is not null then
        call outbox_inbox_claim_batch(p_consumer, refs, places, p_attempts, queued, accepted,
                                      letters);
    end if;
    if letters is null then
        call outbox_inbox_claim_each(p_consumer, refs, p_attempts, true, accepted, letters);
        if locate('s', letters) > 0 then
            call outbox_inbox_end_records(p_consumer, refs, places, letters, true);
        end if;
    end if;
    savepoint outbox_claim;
    select concat(convert(letters using ascii), ' ',
                  timestampdiff(microsecond, '1970-01-01', accepted)) as verdicts;
end$$
create procedure if not exists outbox_inbox_predict(
    p_consumer varbinary(63), refs longblob, places longtext character set ascii, p_attempts int,
    p_recorded bool, out letters longblob, out queued longtext character set ascii)
begin
    declare callers_length bigint unsigned default @@session.group_concat_max_len;
    set session group_concat_max_len = 16777216;
    if p_attempts is null then
        call outbox_inbox_predict_broker(p_consumer, refs, places, p_recorded, letters);
    else
        call outbox_inbox_predict_queue(p_consumer, refs, places, p_attempts, p_recorded, queued);
        set letters = repeat('a', json_length(queued));
    end if;
    set session group_concat_max_len = callers_length;
    if length(letters) * 48 <> length(refs) then
        set letters = null;
    end if;
end$$
create procedure if not exists outbox_inbox_predict_broker(
    p_consumer varbinary(63), refs longblob, places longtext character set ascii, p_recorded bool,
    out letters longblob)
begin
    declare busy longblob;
    call outbox_inbox_queued_keys(p_consumer, refs, places, false, busy);
    select if(count(distinct cast(substring(refs, j.n * 48 - 47, 16) as binary(16))) = count(*),
              group_concat(case
                  when i.message_id is not null then 'd'
                  when f.message_id is not null then 'f'
                  when d.message_id is not null then if(d.blocked, '', 'w')
                  when locate(cast(hex(substring(refs, j.n * 48 - 15, 16)) as binary), busy) > 0
                      then 's'
                  when p_recorded and s.interrupted > 0 then ''
                  else 'a' end order by j.n separator ''), null)
      into letters
      from json_table(places, '$[*]' columns (n for ordinality)) j
           left join outbox_inbox i force index (primary)
        on i.consumer = p_consumer and i.message_id = substring(refs, j.n * 48 - 47, 16)
           left join outbox_inbox_final f force index (primary)
        on f.consumer = p_consumer and f.message_id = substring(refs, j.n * 48 - 47, 16)
           and f.copy = substring(refs, j.n * 48 - 31, 16)
           left join outbox_inbox_deferred d force index (message)
        on d.consumer = p_consumer and d.message_id = substring(refs, j.n * 48 - 47, 16)
           left join outbox_inbox_started s force index (primary)
        on s.consumer = p_consumer and s.message_id = substring(refs, j.n * 48 - 47, 16);
end$$
create procedure if not exists outbox_inbox_predict_queue(
    p_consumer varbinary(63), refs longblob, places longtext character set ascii, p_attempts int,
    p_recorded bool, out queued longtext character set ascii)
begin
    select json_arrayagg(json_array(hex(m.lane), m.position, m.n)) into queued
      from (select j.n, d.lane, d.position,
                   lag(d.position) over (partition by d.lane order by j.n) as previous
              from json_table(places, '$[*]' columns (n for ordinality)) j
                   straight_join outbox_inbox_deferred d force index (message)
                on d.consumer = p_consumer and d.message_id = substring(refs, j.n * 48 - 47, 16)
                   left join outbox_inbox i force index (primary)
                on i.consumer = p_consumer and i.message_id = d.message_id
                   left join outbox_inbox_dead x force index (record)
                on x.consumer = p_consumer and x.message_id = d.message_id
                   left join outbox_inbox_started s force index (primary)
                on s.consumer = p_consumer and s.message_id = d.message_id
             where d.attempts = p_attempts and i.message_id is null and x.id is null
               and (d.blocked or d.due_at > utc_timestamp(6) or p_recorded and s.interrupted > 0
                    or locate('outbox-store', d.envelope) > 0
                       and d.lane = unhex(left(sha2(d.record_key, 256), 32))) is not true) m
     where m.position = coalesce(m.previous + 1, (
               select h.position from outbox_inbox_deferred h force index (primary)
                where h.consumer = p_consumer and h.lane = m.lane
                order by h.consumer, h.lane, h.position limit 1));
end$$
create procedure if not exists outbox_inbox_claim_batch(
    p_consumer varbinary(63), refs longblob, places longtext character set ascii, p_attempts int,
    queued longtext character set ascii, accepted datetime(6), inout letters longblob)
batch: begin
    declare locked_rows int;
    declare exit handler for 1062 set letters = null;
    if queued is not null then
        select count(*) into locked_rows
          from json_table(queued, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                   position bigint path '$[1]', n int path '$[2]')) j
               straight_join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position
         where d.message_id = substring(refs, j.n * 48 - 47, 16) and d.attempts = p_attempts
           and (d.blocked or d.due_at > utc_timestamp(6)) is not true
          /*!80000 for update of d skip locked */ /*M! for update skip locked */;
        if locked_rows < length(letters) then
            set letters = null;
            leave batch;
        end if;
    end if;
    insert into outbox_inbox (consumer, message_id, accepted_at)
    select p_consumer, substring(refs, j.n * 48 - 47, 16), accepted
      from json_table(places, '$[*]' columns (n for ordinality)) j
     where substring(letters, j.n, 1) = 'a';
    if queued is not null then
        delete d
          from json_table(queued, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                   position bigint path '$[1]')) j
               straight_join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position;
    end if;
    call outbox_inbox_end_records(p_consumer, refs, places, letters, true);
end$$
create procedure if not exists outbox_inbox_claim_each(
    p_consumer varbinary(63), refs longblob, p_attempts int, p_recorded bool, accepted datetime(6),
    out letters longblob)
begin
    declare place int default 1;
    declare its_lane binary(32);
    declare deferred_lanes longblob default '';
    declare verdict char(1) character set ascii;
    set letters = '';
    while place < length(refs) do
        set its_lane = hex(substring(refs, place + 32, 16));
        call outbox_inbox_claim_one(
            p_consumer, substring(refs, place, 16), substring(refs, place + 16, 16),
            unhex(its_lane), p_attempts, p_recorded, locate(its_lane, deferred_lanes) > 0, accepted,
            verdict);
        if verdict = 's' then
            set deferred_lanes = concat(deferred_lanes, ' ', its_lane);
        end if;
        set letters = concat(letters, verdict), place = place + 48;
    end while;
end$$
create procedure if not exists outbox_inbox_end_records(
    p_consumer varbinary(63), refs longblob, places longtext character set ascii, letters longblob,
    is_claimed bool)
begin
    declare ids longtext character set ascii;
    /*M! set statement group_concat_max_len = 16777216 for */
    select json_arrayagg(json_array(hex(s.message_id))) into ids
      from json_table(places, '$[*]' columns (n for ordinality)) j
           straight_join outbox_inbox_started s force index (primary)
        on s.consumer = p_consumer and s.message_id = substring(refs, j.n * 48 - 47, 16)
     where case substring(letters, j.n, 1)
               when 'a' then is_claimed
               -- A batch may contain a message twice, and then its first place decides.
               when 'd' then locate(s.message_id, refs) = j.n * 48 - 47
               when 'f' then true
               else s.interrupted = 0 end;
    call outbox_inbox_delete_records(p_consumer, ids, true);
end$$
create table if not exists outbox_inbox_failure (
    consumer   varbinary(63) not null,
    message_id binary(16)    not null,
    event_type blob,
    trace      blob,
    error_hash int unsigned  not null,
    failed_at  datetime(6)   not null,
    primary key (consumer, message_id)
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_inbox_record_failure(
    p_consumer longblob, p_message_id longblob, p_event_type longblob, p_trace longblob)
begin
    declare its_hash int unsigned;
    call outbox_check_consumer(p_consumer);
    call outbox_parse_id('message_id', p_message_id);
    set p_event_type = nullif(left(p_event_type, 1024), ''), p_trace = nullif(left(p_trace, 8192), '');
    select crc32(coalesce(
               (select error from outbox_inbox_deferred
                 where consumer = p_consumer and message_id = p_message_id),
               (select error from outbox_inbox_dead force index (record)
                 where consumer = p_consumer and message_id = p_message_id order by id desc limit 1)))
      into its_hash;
    if its_hash is not null then
        begin
            -- These may have rolled back the requeue too, so the caller must not acknowledge.
            declare exit handler for 1020, 1205, 1206, 1213 resignal;
            declare exit handler for sqlexception begin end;
            insert into outbox_inbox_failure
            values (p_consumer, p_message_id, p_event_type, p_trace, its_hash, utc_timestamp(6))
                on duplicate key update event_type = p_event_type, trace = p_trace,
                    error_hash = its_hash, failed_at = utc_timestamp(6);
        end;
    end if;
end$$
create procedure if not exists outbox_inbox_sweep_traces(
    p_consumer varbinary(63), inout place varbinary(16))
begin
    declare its_id binary(16);
    declare its_time datetime(6);
    declare lowest varbinary(16) default coalesce(place, '');
    declare orphans cursor for
        select f.message_id, f.failed_at from outbox_inbox_failure f
         where f.consumer = p_consumer
           and f.message_id between lowest and coalesce(place, repeat(x'ff', 16))
           and (select count(*) from outbox_inbox_deferred d force index (message)
                 where d.consumer = p_consumer and d.message_id = f.message_id) = 0
           and (select count(*) from outbox_inbox_dead x
                 where x.consumer = p_consumer and x.message_id = f.message_id) = 0;
    declare exit handler for not found begin end;
    select (select message_id from outbox_inbox_failure
             where consumer = p_consumer and message_id >= lowest order by message_id limit 1000, 1)
      into place;
    open orphans;
    loop
        fetch orphans into its_id, its_time;
        delete from outbox_inbox_failure
         where consumer = p_consumer and message_id = its_id and failed_at = its_time;
    end loop;
end$$
create procedure if not exists outbox_inbox_erase_traces()
begin
    declare name varbinary(63);
    declare place varbinary(16);
    declare consumers cursor for select distinct consumer from outbox_inbox_failure;
    declare exit handler for not found begin end;
    open consumers;
    loop
        fetch consumers into name;
        repeat
            call outbox_inbox_sweep_traces(name, place);
        until place is null end repeat;
    end loop;
end$$
create table if not exists outbox_inbox_run (
    consumer   varbinary(63) not null,
    -- 16 bytes, in the type of outbox_inbox_started.run.
    run        varbinary(36) not null,
    instance   varbinary(63) not null,
    started_at datetime(6)   not null,
    seen_at    datetime(6)   not null,
    -- Without another heartbeat, the run is presumed crashed after this time.
    silent_at  datetime(6)   not null,
    -- A shutdown has begun. However the run then ends, it has not crashed.
    stopped    bool          not null,
    -- Since when it is presumed crashed. Its next heartbeat clears this.
    crashed_at datetime(6),
    -- The rest is written by outbox_inbox_run_report.
    report     blob,
    source     varbinary(16),
    warnings   blob,
    reports    bigint        not null default 0,
    sequence   bigint,
    rewound_at datetime(6),
    applied    double,
    applied_per_second double,
    swept_to   varbinary(16),
    primary key (consumer, run)
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_inbox_run_heartbeat(
    p_consumer longblob, p_instance longblob, p_run longblob, p_event longblob, p_lost bigint,
    p_interval_ms bigint)
begin
    declare moment datetime(6) default utc_timestamp(6);
    declare inherited, added_restarts, careful int;
    declare saved varbinary(64);
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_check_consumer(p_consumer);
    if (p_event in ('start', 'alive', 'progress', 'stopping', 'stop') and length(p_instance) <= 63
        and p_run is not null and p_lost >= 0 and p_interval_ms >= 0) is not true
    then
        call outbox_reject('invalid event, instance, run, count or interval');
    end if;
    call outbox_parse_id('run', p_run);
    -- This commits together with the caller's report.
    call outbox_inbox_heartbeat_report_age(p_consumer, p_instance, p_event);
    call outbox_inbox_enter(10, saved);
    call outbox_inbox_heartbeat_detect_crashes(p_consumer, p_instance, p_run, p_event, moment,
                                               inherited);
    call outbox_inbox_restart();
    call outbox_inbox_heartbeat_record_run(p_consumer, p_instance, p_run, p_event, p_interval_ms,
                                           moment, added_restarts);
    call outbox_inbox_heartbeat_record_instance(p_consumer, p_instance, p_event, p_lost, moment,
                                                added_restarts, inherited);
    call outbox_inbox_restart();
    call outbox_inbox_heartbeat_prune_records(p_consumer);
    call outbox_inbox_heartbeat_prune_runs(p_consumer);
    call outbox_inbox_heartbeat_is_careful(p_consumer, p_run, careful);
    commit and no chain no release;
    call outbox_inbox_leave(saved);
    select careful;
end$$
create procedure if not exists outbox_inbox_heartbeat_report_age(
    p_consumer varbinary(63), p_instance varbinary(63), p_event varbinary(8))
begin
    declare oldest datetime(6);
    select min(created_at) into oldest
      from ((select created_at from outbox_inbox_deferred force index (due)
              where consumer = p_consumer and due_at is not null limit 10000)
            union all
            (select created_at from outbox_inbox_deferred force index (primary)
              where consumer = p_consumer limit 1000)) d;
    -- The last report of a stopped process would keep ageing.
    if oldest is not null or p_event = 'stop' then
        update outbox_inbox_consumer
           set waits_since = if(p_event <> 'stop' and waits_since < oldest, waits_since, oldest)
         where consumer = p_consumer and instance = p_instance;
    end if;
end$$
create procedure if not exists outbox_inbox_heartbeat_detect_crashes(
    p_consumer varbinary(63), p_instance varbinary(63), p_run binary(16), p_event varbinary(8),
    moment datetime(6), out inherited int)
begin
    declare other varbinary(63);
    declare last_seen, crashed datetime(6);
    declare its_restarts int;
    declare silent cursor for
        select p.instance, p.seen_at, coalesce(r.crashed_at, moment)
          from outbox_inbox_process p
               left join (select instance, max(seen_at) as seen_at, max(crashed_at) as crashed_at,
                                 max(not stopped and crashed_at is null) as running
                            from outbox_inbox_run where consumer = p_consumer group by instance) r
            on r.instance = p.instance and r.seen_at = p.seen_at
         where p.consumer = p_consumer and p.instance <> p_instance and p.running
           and coalesce(not r.running, p.seen_at < moment - interval 1 minute);
    declare exit handler for not found begin end;
    set inherited = 0;
    update outbox_inbox_run set crashed_at = moment
     where consumer = p_consumer and run <> p_run and not stopped and crashed_at is null
       and silent_at < moment;
    open silent;
    loop
        fetch silent into other, last_seen, crashed;
        select max(restarts) into its_restarts from outbox_inbox_process
         where consumer = p_consumer and instance = other and running and seen_at = last_seen
           for update skip locked;
        if its_restarts is not null then
            update outbox_inbox_process
               set running = false, crashed_at = crashed,
                   restarts = if(p_event = 'start', 0, restarts)
             where consumer = p_consumer and instance = other;
            set inherited = greatest(inherited, its_restarts + 1);
        end if;
    end loop;
end$$
create procedure if not exists outbox_inbox_heartbeat_record_run(
    p_consumer varbinary(63), p_instance varbinary(63), p_run binary(16), p_event varbinary(8),
    p_interval_ms bigint, moment datetime(6), out added_restarts int)
begin
    declare deadline datetime(6) default moment
        + interval greatest(10000, 3 * least(p_interval_ms, 1000000000000)) * 1000 microsecond;
    declare stops bool default p_event in ('stopping', 'stop');
    declare is_known, presumed int;
    -- The heartbeats of one instance take turns on its row.
    insert into outbox_inbox_process
    values (p_consumer, p_instance, false, 0, null, 0, null, moment)
        on duplicate key update lost = lost;
    select count(*), -count(crashed_at) into is_known, added_restarts from outbox_inbox_run
     where consumer = p_consumer and run = p_run for update;
    if p_event = 'start' and not is_known then
        update outbox_inbox_run set crashed_at = moment
         where consumer = p_consumer and instance = p_instance and not stopped
           and crashed_at is null;
        set presumed = row_count();
        select presumed > 0 or running into added_restarts from outbox_inbox_process
         where consumer = p_consumer and instance = p_instance;
    end if;
    insert into outbox_inbox_run (consumer, run, instance, started_at, seen_at, silent_at, stopped)
    values (p_consumer, p_run, p_instance, moment, moment, deadline, stops)
        on duplicate key update
        seen_at = moment, silent_at = deadline, stopped = stopped or stops, crashed_at = null;
end$$
create procedure if not exists outbox_inbox_heartbeat_record_instance(
    p_consumer varbinary(63), p_instance varbinary(63), p_event varbinary(8), p_lost bigint,
    moment datetime(6), added_restarts int, inherited int)
begin
    declare is_running bool;
    declare last_seen, last_crash datetime(6);
    select max(not stopped and crashed_at is null) is true, max(seen_at), max(crashed_at)
      into is_running, last_seen, last_crash
      from outbox_inbox_run where consumer = p_consumer and instance = p_instance;
    -- Assignments see the ones before them.
    update outbox_inbox_process
       set restarts = case p_event when 'start' then greatest(restarts + added_restarts, inherited)
                                   when 'alive' then greatest(restarts + added_restarts, 0)
                                   else 0 end,
           crashed_at = case when added_restarts > 0 then moment
                             when added_restarts < 0 or last_crash > crashed_at then last_crash
                             else coalesce(crashed_at, last_crash) end,
           lost = if(lost_at > moment - interval 1 day, lost, 0) + least(p_lost, 1000000000000000),
           lost_at = if(p_lost > 0, moment, lost_at),
           running = is_running, seen_at = coalesce(last_seen, moment)
     where consumer = p_consumer and instance = p_instance;
end$$
create procedure if not exists outbox_inbox_heartbeat_prune_records(p_consumer varbinary(63))
begin
    declare expired datetime(6) default utc_timestamp(6) - interval 1 day;
    declare ids longtext character set ascii;
    select json_arrayagg(json_array(hex(e.message_id), hex(e.run))) into ids
      from (select s.message_id, s.run
              from outbox_inbox_started s
                   left join outbox_inbox_run r on r.consumer = p_consumer and r.run = s.run
             where s.consumer = p_consumer
               and (r.stopped and s.interrupted = 0 or s.started_at < expired) limit 50000) e;
    if ids is not null then
        select json_arrayagg(json_array(j.id)) into ids
          from json_table(ids, '$[*]' columns (id char(32) character set ascii path '$[0]',
                   run varchar(72) character set ascii path '$[1]')) j
               straight_join outbox_inbox_started s force index (primary)
            on s.consumer = p_consumer and s.message_id = unhex(j.id)
         where s.run = unhex(j.run)
          /*!80000 for update of s skip locked */ /*M! for update skip locked */;
        call outbox_inbox_delete_records(p_consumer, ids, true);
    end if;
    select json_arrayagg(json_array(hex(e.message_id))) into ids
      from (select u.message_id
              from outbox_inbox_suspect u
                   left join outbox_inbox i force index (primary)
                on i.consumer = p_consumer and i.message_id = u.message_id
             where u.consumer = p_consumer
               and (i.message_id is not null or u.suspected_at < expired) limit 50000) e;
    call outbox_inbox_delete_suspects(p_consumer, ids);
end$$
create procedure if not exists outbox_inbox_heartbeat_prune_runs(p_consumer varbinary(63))
begin
    declare expired datetime(6) default utc_timestamp(6) - interval 1 day;
    declare gone varbinary(63);
    select min(instance) into gone from outbox_inbox_process
     where consumer = p_consumer and not running and seen_at < expired;
    delete from outbox_inbox_process
     where consumer = p_consumer and instance = gone and seen_at < expired;
    select min(run) into gone from outbox_inbox_run
     where consumer = p_consumer and if(stopped, seen_at, crashed_at) < expired;
    delete from outbox_inbox_run where consumer = p_consumer and run = gone and seen_at < expired;
end$$
create procedure if not exists outbox_inbox_heartbeat_is_careful(
    p_consumer varbinary(63), p_run binary(16), out careful int)
begin
    declare in_a_row_minutes int default 15;
    declare latest, second_latest, third_latest, since datetime(6);
    -- Crashes that were noticed together count as one.
    select max(c.crashed_at), max(if(c.n = 2, c.crashed_at, null)),
           max(if(c.n = 3, c.crashed_at, null))
      into latest, second_latest, third_latest
      from (select t.crashed_at, row_number() over (order by t.crashed_at desc) as n
              from (select crashed_at from outbox_inbox_run where consumer = p_consumer
                    union
                    select crashed_at from outbox_inbox_process where consumer = p_consumer) t) c;
    select coalesce(max(started_at), latest) into since from outbox_inbox_run
     where consumer = p_consumer and run = p_run
       and started_at between latest and latest + interval in_a_row_minutes minute;
    set careful = (timestampdiff(second, since, utc_timestamp(6)) < case
        when (timestampdiff(minute, second_latest, latest) < in_a_row_minutes) is not true then 15
        when (timestampdiff(minute, third_latest, second_latest) < in_a_row_minutes) is not true
            then 30
        else 180 end) is true;
end$$
create procedure if not exists outbox_inbox_messages(
    p_consumer longblob, p_kind longblob, p_ids longblob, p_after bigint, p_limit bigint)
begin
    declare name varbinary(64) default left(p_consumer, 64);
    declare after_id varbinary(16) default unhex(left(p_ids, 32));
    declare places longtext character set ascii default if(p_kind = 'ids' and length(p_ids) >= 32,
        concat('[0', repeat(',0', length(p_ids) div 32 - 1), ']'), '[]');
    select nullif(m.id, '') as message_id, m.state, m.letter, m.topic,
           cast(coalesce(f.event_type, nullif(m.own_type, ''), m.topic) as binary) as event_type,
           m.store, m.record_key as `key`, m.attempts, m.error,
           if(p_kind = 'ids', f.trace, null) as trace, m.created_at as enqueued_at,
           coalesce(m.dead_at, f.failed_at) as failed_at,
           if(m.state in ('retrying', 'postponed'), m.due_at, null) as next_attempt_at,
           if(m.state = 'done', m.accepted_at, null) as applied_at,
           case when m.state not in ('retrying', 'postponed', 'dead')
                     or (m.tail > m.position) is not true then 0
                when m.tail - m.head > 100 then m.tail - m.position
                else (select count(*) from outbox_inbox_deferred t force index (primary)
                       where t.consumer = name and t.lane = m.lane and t.position > m.position)
           end as behind,
           if(m.state = 'blocked', m.first_id, null) as blocked_by, m.holds_key
      from (select c.id, c.letter, x.dead_at, d.lane, d.position, d.created_at, d.due_at, i.accepted_at,
                   h.position as head, h.message_id as first_id,
                   coalesce(x.record_key, d.record_key) as record_key,
                   coalesce(x.attempts, d.attempts + d.crashes, 0) as attempts,
                   coalesce(x.error, d.error) as error,
                   (d.blocked or d.record_key is not null) is true as holds_key,
                   coalesce(x.topic, cast(e.topic as binary)) as topic,
                   cast(e.own_type as binary) as own_type, e.store,
                   (select t.position from outbox_inbox_deferred t force index (primary)
                     where t.consumer = name and t.lane = d.lane
                     order by t.consumer desc, t.lane desc, t.position desc limit 1) as tail,
                   case when c.letter is not null then 'dead'
                        when d.lane is null and (i.accepted_at is not null
                             or (select count(*) from outbox_inbox_final n
                                  where n.consumer = name and n.message_id = c.id) > 0) then 'done'
                        when h.position < d.position and (h.blocked or h.due_at is not null)
                            then 'blocked'
                        when d.due_at is not null then if(d.trouble > 1, 'postponed', 'retrying')
                        -- The only ids in a report are those of running messages.
                        when p_kind = 'ids' and (
                            select count(*) from outbox_inbox_run r
                             where r.consumer = name and not r.stopped and r.crashed_at is null
                               and r.silent_at > utc_timestamp(6)
                               and locate(lower(hex(c.id)), replace(r.report, '-', ''))) > 0
                            then 'running'
                        when d.lane is not null then 'waiting' end as state
              from ((select message_id as id, cast(null as signed) as letter
                       from outbox_inbox_deferred force index (due)
                      where p_kind = 'failing' and consumer = name and due_at is not null
                      order by due_at limit p_limit)
                    union all
                    (select n.message_id, n.id from outbox_inbox_dead n force index (record)
                      where p_kind = 'failing' and n.consumer = name
                        and (select count(*) from outbox_inbox a
                              where a.consumer = name and a.message_id = n.message_id) = 0
                      order by n.consumer desc, n.message_id desc limit p_limit)
                    union all
                    (select message_id, null from outbox_inbox_deferred force index (message)
                      where p_kind = 'queued' and consumer = name and message_id > after_id
                        and not blocked
                      order by message_id limit p_limit)
                    union all
                    (select n.message_id, n.id from outbox_inbox_dead n force index (primary)
                      where p_kind = 'dead' and n.consumer = name and n.id > p_after
                        and (select count(*) from outbox_inbox a
                              where a.consumer = name and a.message_id = n.message_id) = 0
                      order by n.id limit p_limit)
                    union all
                    (select g.id, if(a.message_id is null and q.blocked is not false,
                                     (select max(n.id) from outbox_inbox_dead n force index (record)
                                       where n.consumer = name and n.message_id = g.id), null)
                       from (select distinct
                                    cast(unhex(substring(p_ids, j.n * 32 - 31, 32)) as binary(16)) as id
                               from json_table(places, '$[*]' columns (n for ordinality)) j) g
                            left join outbox_inbox a force index (primary)
                         on a.consumer = name and a.message_id = g.id
                            left join outbox_inbox_deferred q force index (message)
                         on q.consumer = name and q.message_id = g.id)) c
                   left join outbox_inbox_dead x force index (primary) on x.id = c.letter
                   left join outbox_inbox i force index (primary)
                on i.consumer = name and i.message_id = c.id
                   left join outbox_inbox_deferred d force index (message)
                on d.consumer = name and d.message_id = c.id and d.blocked = (c.letter is not null)
                   left join outbox_inbox_deferred h force index (primary)
                on h.consumer = name and h.lane = d.lane
                   and h.position = (select t.position from outbox_inbox_deferred t force index (primary)
                                      where t.consumer = name and t.lane = d.lane
                                      order by t.consumer, t.lane, t.position limit 1)
                   left join json_table(
                       case when json_valid(convert(x.headers using utf8mb4))
                                then convert(concat('{"headers": ', x.headers, '}') using utf8mb4)
                            when json_valid(convert(d.envelope using utf8mb4))
                                then convert(d.envelope using utf8mb4)
                            else convert('{}' using utf8mb4) end,
                       '$' columns (
                           topic varchar(2048) character set utf8mb4 path '$.topic',
                           own_type varchar(1024) character set utf8mb4 path '$.headers.ce_type',
                           store varchar(255) character set utf8mb4 path '$.headers."outbox-store"')) e
                on true
             limit 9223372036854775807) m
           left join outbox_inbox_failure f force index (primary)
        on f.consumer = name and f.message_id = m.id and f.error_hash = crc32(m.error)
     where m.state is not null and (p_kind <> 'failing' or m.state <> 'blocked')
     order by m.letter, m.id;
end$$
create procedure if not exists outbox_inbox_consumers()
consumers: begin
    declare name, previous varbinary(63) default '';
    loop
        select min(c.consumer) into name
          from ((select consumer from outbox_inbox_dead where consumer > previous order by consumer limit 1)
                union all
                select min(consumer) from outbox_inbox_process where consumer > previous
                union all
                select min(consumer) from outbox_inbox_pause where consumer > previous) c;
        if name is null then
            leave consumers;
        end if;
        select name as consumer,
               (select count(*) from (
                    select 1 from outbox_inbox_dead x force index (record)
                     where x.consumer = name
                       and (select count(*) from outbox_inbox i
                             where i.consumer = name and i.message_id = x.message_id) = 0
                     limit 10000) counted) as dead,
               (select p.paused_at from outbox_inbox_pause p where p.consumer = name) as paused_at,
               -- The longest backoffs belong to the oldest failures.
               (select min(if(d.trouble > 1, null, d.troubled_at)) from (
                    select trouble, troubled_at from outbox_inbox_deferred force index (due)
                     where consumer = name and due_at is not null order by due_at desc limit 10000) d)
                   as failing_since;
        set previous = name;
    end loop;
end$$
create procedure if not exists outbox_inbox_landmark(
    p_consumer varbinary(255), p_known binary(16), p_known_at datetime(6))
begin
    select p_known is not null and p_known_at is not null
           and not exists (select 1 from outbox_inbox_pruned
                            where consumer = p_consumer and up_to >= p_known_at)
           and not exists (select 1 from outbox_inbox where consumer = p_consumer and message_id = p_known)
           and not exists (select 1 from outbox_inbox_deferred
                            where consumer = p_consumer and message_id = p_known)
           and not exists (select 1 from outbox_inbox_dead
                            where consumer = p_consumer and message_id = p_known)
           and not exists (select 1 from outbox_inbox_final
                            where consumer = p_consumer and message_id = p_known) as is_lost,
           i.message_id, i.accepted_at
      from (select 1) one
           left join (select message_id, accepted_at from outbox_inbox where consumer = p_consumer
                       order by consumer desc, accepted_at desc limit 1) i on true;
end$$
create procedure if not exists outbox_inbox_peek(
    p_consumer longblob, p_references longblob, p_attempts int, p_recorded bool)
begin
    declare refs, letters longblob;
    declare places, queued longtext character set ascii;
    declare saved varbinary(64);
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_inbox_unpack(p_consumer, p_references, refs, places);
    call outbox_inbox_enter(10, saved);
    call outbox_inbox_predict(p_consumer, refs, places, p_attempts, p_recorded, letters, queued);
    if letters is null then
        -- The claim itself decides, and is rolled back.
        call outbox_inbox_claim_each(p_consumer, refs, p_attempts, p_recorded, utc_timestamp(6),
                                     letters);
        rollback and no chain no release;
        call outbox_inbox_restart();
    end if;
    if p_attempts is not null and locate('d', letters) > 0 then
        delete d
          from json_table(places, '$[*]' columns (n for ordinality)) j
               straight_join outbox_inbox_deferred d force index (message)
            on d.consumer = p_consumer and d.message_id = substring(refs, j.n * 48 - 47, 16)
         where substring(letters, j.n, 1) = 'd';
    end if;
    if p_recorded and replace(letters, 'a', '') <> '' then
        call outbox_inbox_end_records(p_consumer, refs, places, letters, false);
    end if;
    commit and no chain no release;
    call outbox_inbox_leave(saved);
    select convert(letters using ascii) as verdicts;
end$$
create procedure if not exists outbox_inbox_draining(p_consumer longblob, p_references longblob)
begin
    declare callers_length bigint unsigned default @@session.group_concat_max_len;
    declare refs, stalled longblob;
    declare places, draining longtext character set ascii;
    call outbox_inbox_unpack(p_consumer, p_references, refs, places);
    call outbox_inbox_queued_keys(p_consumer, refs, places, true, stalled);
    set session group_concat_max_len = 16777216;
    select group_concat(if(m.interrupted > 0 or locate(m.lane, stalled) > 0, '0', '1')
                        order by m.n separator '')
      into draining
      from (select j.n, cast(hex(substring(refs, j.n * 48 - 15, 16)) as binary(32)) as lane,
                   max(s.interrupted) over (
                       partition by cast(substring(refs, j.n * 48 - 15, 16) as binary(16))
                       order by j.n rows unbounded preceding) as interrupted
              from json_table(places, '$[*]' columns (n for ordinality)) j
                   left join outbox_inbox_started s force index (primary)
                on s.consumer = p_consumer and s.message_id = substring(refs, j.n * 48 - 47, 16)) m;
    set session group_concat_max_len = callers_length;
    select draining;
end$$
create table if not exists outbox_inbox_suspect (
    consumer      varbinary(63) not null,
    message_id    binary(16)    not null,
    -- How many messages with this limit a process may run at once.
    suspect_limit int           not null,
    suspected_at  datetime(6)   not null,
    primary key (consumer, message_id)
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_inbox_record(
    p_consumer longblob, p_references longblob, p_run longblob, p_suspect_limit int, p_alone bool)
begin
    declare refs longblob;
    declare places, limits longtext character set ascii;
    declare crashed varbinary(36);
    declare strictest int;
    declare saved varbinary(64);
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_inbox_unpack(p_consumer, p_references, refs, places);
    if (p_run is not null and p_suspect_limit >= 0 and p_alone is not null) is not true then
        call outbox_reject('invalid run, limit or flag. Hint: pass no null, and no limit below 0');
    end if;
    call outbox_parse_id('run', p_run);
    call outbox_inbox_enter(10, saved);
    repeat
        call outbox_inbox_record_find(p_consumer, refs, places, p_run, crashed, limits, strictest);
        if crashed is not null then
            call outbox_inbox_record_suspects(p_consumer, refs, places, crashed);
            call outbox_inbox_restart();
        end if;
    until crashed is null end repeat;
    if p_alone or strictest is null or p_suspect_limit between 1 and strictest then
        call outbox_inbox_record_insert(p_consumer, refs, places, p_run, p_suspect_limit, p_alone);
        set limits = '';
    end if;
    commit and no chain no release;
    call outbox_inbox_leave(saved);
    select limits;
end$$
create procedure if not exists outbox_inbox_record_find(
    p_consumer varbinary(63), refs longblob, places longtext character set ascii, p_run binary(16),
    inout crashed varbinary(36), out limits longtext character set ascii, out strictest int)
begin
    declare previous varbinary(36) default coalesce(crashed, '');
    select min(if(s.run <> p_run and s.run > previous and s.interrupted = 0
                  and r.stopped is not true, s.run, null)),
           group_concat(if(i.message_id is null, coalesce(u.suspect_limit, 0), 0) order by j.n),
           min(if(i.message_id is null, u.suspect_limit, null))
      into crashed, limits, strictest
      from json_table(places, '$[*]' columns (n for ordinality)) j
           left join outbox_inbox_started s force index (primary)
        on s.consumer = p_consumer and s.message_id = substring(refs, j.n * 48 - 47, 16)
           left join outbox_inbox_run r force index (primary)
        on r.consumer = p_consumer and r.run = s.run
           left join outbox_inbox_suspect u force index (primary)
        on u.consumer = p_consumer and u.message_id = substring(refs, j.n * 48 - 47, 16)
           left join outbox_inbox i force index (primary)
        on i.consumer = p_consumer and i.message_id = u.message_id;
end$$
create procedure if not exists outbox_inbox_record_suspects(
    p_consumer varbinary(63), refs longblob, places longtext character set ascii,
    crashed varbinary(36))
begin
    declare halved longtext character set ascii;
    declare unfinished int;
    call outbox_inbox_record_halve(p_consumer, crashed, halved);
    -- The run may be alive. If its handler commits during this wait, nothing was interrupted.
    select count(*) into unfinished
      from json_table(places, '$[*]' columns (n for ordinality)) j
           straight_join outbox_inbox_started s force index (primary)
        on s.consumer = p_consumer and s.message_id = substring(refs, j.n * 48 - 47, 16)
     where s.run = crashed and s.interrupted = 0
      /*!80000 for update of s */ /*M! for update */;
    if unfinished > 0 and halved is not null then
        call outbox_inbox_record_convert(p_consumer, crashed, halved);
    end if;
end$$
create procedure if not exists outbox_inbox_record_halve(
    p_consumer varbinary(63), crashed varbinary(36), out halved longtext character set ascii)
begin
    select json_arrayagg(json_array(hex(b.message_id), if(b.alone or b.total = 1, 0,
               least((b.peers + 1) div 2, coalesce(b.suspect_limit - 1, b.peers)))))
      into halved
      from (select s.message_id, s.alone, u.suspect_limit, count(*) over () as total,
                   count(*) over (partition by u.suspect_limit) as peers
              from outbox_inbox_started s
                   left join outbox_inbox_suspect u force index (primary)
                on u.consumer = p_consumer and u.message_id = s.message_id
                   left join outbox_inbox i force index (primary)
                on i.consumer = p_consumer and i.message_id = s.message_id
             where s.consumer = p_consumer and s.run = crashed and s.interrupted = 0
               and i.message_id is null) b;
end$$
create procedure if not exists outbox_inbox_record_convert(
    p_consumer varbinary(63), crashed varbinary(36), halved longtext character set ascii)
begin
    declare taken longtext character set ascii;
    select coalesce(json_arrayagg(json_array(j.id, j.next_limit)), '[]') into taken
      from json_table(halved, '$[*]' columns (id char(32) character set ascii path '$[0]',
               next_limit int path '$[1]')) j
           straight_join outbox_inbox_started s force index (primary)
        on s.consumer = p_consumer and s.message_id = unhex(j.id)
     where s.run = crashed and s.interrupted = 0
      /*!80000 for update of s skip locked */ /*M! for update skip locked */;
    update json_table(taken, '$[*]' columns (id char(32) character set ascii path '$[0]',
               next_limit int path '$[1]')) j
           straight_join outbox_inbox_started s force index (primary)
        on s.consumer = p_consumer and s.message_id = unhex(j.id)
       set s.interrupted = if(s.alone, 2, 1)
     where j.next_limit = 0;
    call outbox_inbox_delete_records(p_consumer, taken, false);
    call outbox_inbox_delete_suspects(p_consumer, taken);
    insert into outbox_inbox_suspect
    select p_consumer, unhex(j.id), j.next_limit, utc_timestamp(6)
      from json_table(taken, '$[*]' columns (id char(32) character set ascii path '$[0]',
               next_limit int path '$[1]')) j
     where j.next_limit > 0;
end$$
create procedure if not exists outbox_inbox_record_insert(
    p_consumer varbinary(63), refs longblob, places longtext character set ascii, p_run binary(16),
    p_suspect_limit int, p_alone bool)
begin
    insert into outbox_inbox_started
    select p_consumer, substring(refs, j.n * 48 - 47, 16), p_run, p_alone, 0, utc_timestamp(6)
      from json_table(places, '$[*]' columns (n for ordinality)) j
        on duplicate key update run = p_run, alone = p_alone, started_at = utc_timestamp(6);
    if p_suspect_limit > 0 then
        insert into outbox_inbox_suspect
        select p_consumer, substring(refs, j.n * 48 - 47, 16), p_suspect_limit, utc_timestamp(6)
          from json_table(places, '$[*]' columns (n for ordinality)) j
            on duplicate key update suspect_limit = p_suspect_limit;
    end if;
end$$
create procedure if not exists outbox_inbox_delete_records(
    p_consumer varbinary(63), ids longtext character set ascii, also_interrupted bool)
begin
    if ids is not null then
        delete s
          from json_table(ids, '$[*]' columns (id char(32) character set ascii path '$[0]')) j
               straight_join outbox_inbox_started s force index (primary)
            on s.consumer = p_consumer and s.message_id = unhex(j.id)
         where also_interrupted or s.interrupted = 0;
    end if;
end$$
create procedure if not exists outbox_inbox_delete_suspects(
    p_consumer varbinary(63), ids longtext character set ascii)
begin
    if ids is not null then
        delete u
          from json_table(ids, '$[*]' columns (id char(32) character set ascii path '$[0]')) j
               straight_join outbox_inbox_suspect u force index (primary)
            on u.consumer = p_consumer and u.message_id = unhex(j.id);
    end if;
end$$
create procedure if not exists outbox_inbox_unpack(
    p_consumer longblob, p_references longblob, out refs longblob,
    out places longtext character set ascii)
begin
    -- In strict mode, unhex fails for other characters.
    declare continue handler for 1411 set refs = null;
    call outbox_check_consumer(p_consumer);
    set refs = unhex(p_references);
    if (length(refs) > 0 and length(p_references) % 96 = 0) is not true then
        call outbox_reject('a reference has 96 hex digits');
    end if;
    set places = concat('[0', repeat(',0', length(refs) div 48 - 1), ']');
end$$
create procedure if not exists outbox_inbox_queued_keys(
    p_consumer varbinary(63), refs longblob, places longtext character set ascii, only_stalled bool,
    out lanes longblob)
walk: begin
    declare its_lane, low, high, next_lane binary(16);
    declare is_match bool default true;
    -- A key's lanes start with the same 8 bytes. Without a key, the lane is the message's id.
    declare ranges cursor for
        select k.lane, rpad(left(k.lane, k.width), 16, x'00') as range_start,
               rpad(left(k.lane, k.width), 16, x'ff')
          from (select distinct cast(substring(refs, j.n * 48 - 15, 16) as binary(16)) as lane,
                       if(substring(refs, j.n * 48 - 15, 16) = substring(refs, j.n * 48 - 47, 16),
                          16, 8) as width
                  from json_table(places, '$[*]' columns (n for ordinality)) j) k
         order by range_start;
    declare exit handler for not found begin end;
    set lanes = '';
    select min(lane) into next_lane from outbox_inbox_deferred where consumer = p_consumer;
    if next_lane is null then
        leave walk;
    end if;
    open ranges;
    while next_lane is not null do
        fetch ranges into its_lane, low, high;
        if next_lane < low then
            select min(lane) into next_lane from outbox_inbox_deferred
             where consumer = p_consumer and lane >= low;
        end if;
        if next_lane <= high then
            if only_stalled then
                call outbox_inbox_is_stalled(p_consumer, next_lane, high, is_match);
            end if;
            set lanes = if(is_match, concat(lanes, ' ', hex(its_lane)), lanes);
        end if;
    end while;
end$$
create procedure if not exists outbox_inbox_is_stalled(
    p_consumer varbinary(63), next_lane binary(16), high binary(16), out is_stalled bool)
begin
    declare continue handler for not found begin end;
    set is_stalled = false;
    while next_lane <= high and not is_stalled do
        select (blocked or due_at > utc_timestamp(6) and not alone) is true into is_stalled
          from outbox_inbox_deferred force index (primary)
         where consumer = p_consumer and lane = next_lane order by position limit 1;
        select min(lane) into next_lane from outbox_inbox_deferred
         where consumer = p_consumer and lane > next_lane;
    end while;
end$$
create table if not exists outbox_inbox_pause (
    consumer  varbinary(63) not null primary key,
    paused_at datetime(6)   not null
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_inbox_set_paused(p_consumer longblob, p_paused bool)
begin
    call outbox_check_consumer(p_consumer);
    if p_paused is null then
        call outbox_reject('paused is null. Hint: pass true or false');
    elseif p_paused then
        insert ignore into outbox_inbox_pause values (p_consumer, utc_timestamp(6));
    else
        delete from outbox_inbox_pause where consumer = p_consumer;
    end if;
    select row_count() > 0 as changed;
end$$
create procedure if not exists outbox_inbox_retry_now(p_consumer longblob, p_ids longblob)
begin
    declare list longtext character set ascii;
    declare has_lanes bool;
    declare saved varbinary(64);
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_check_consumer(p_consumer);
    call outbox_inbox_enter(10, saved);
    -- A fetch holds this lock, and also locks rows that are not due. Those must not be skipped.
    select count(*) into has_lanes from outbox_inbox_queue where consumer = p_consumer for update;
    call outbox_inbox_lock_queued(p_consumer, p_ids, true, list);
    update json_table(list, '$[*]' columns (lane char(32) character set ascii path '$[0]',
               position bigint path '$[1]')) j
           straight_join outbox_inbox_deferred d force index (primary)
        on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position
       set d.due_at = least(d.due_at, utc_timestamp(6)), d.changed_at = utc_timestamp()
     where not d.alone;
    call outbox_inbox_end_repair(saved, list);
end$$
create procedure if not exists outbox_inbox_discard(p_consumer longblob, p_ids longblob)
begin
    declare list longtext character set ascii;
    declare has_lanes bool;
    declare saved varbinary(64);
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_check_consumer(p_consumer);
    call outbox_inbox_enter(10, saved);
    select count(*) into has_lanes from outbox_inbox_queue where consumer = p_consumer for update;
    call outbox_inbox_lock_queued(p_consumer, p_ids, false, list);
    insert ignore into outbox_inbox_final
    select p_consumer, unhex(j.id), unhex(j.copy)
      from json_table(list, '$[*]' columns (id char(32) character set ascii path '$[2]',
               copy char(32) character set ascii path '$[3]')) j;
    delete d
      from json_table(list, '$[*]' columns (lane char(32) character set ascii path '$[0]',
               position bigint path '$[1]')) j
           straight_join outbox_inbox_deferred d force index (primary)
        on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position;
    if has_lanes then
        call outbox_inbox_examine(p_consumer, nullif(list, '[]'), false);
    end if;
    call outbox_inbox_end_repair(saved, list);
end$$
create procedure if not exists outbox_inbox_lock_queued(
    p_consumer varbinary(63), p_ids longblob, only_failing bool, out list longtext character set ascii)
begin
    declare ids, places longtext character set ascii;
    call outbox_inbox_split('ids', p_ids, ids);
    select json_arrayagg(json_array(hex(d.lane), d.position, m.id)) into places
      from (select distinct j.id from json_table(coalesce(ids, '[]'), '$[*]'
                columns (id char(32) character set ascii path '$[0]')) j) m
           straight_join outbox_inbox_deferred d force index (message)
        on d.consumer = p_consumer and d.message_id = unhex(m.id)
           left join outbox_inbox_lane l force index (primary)
        on l.consumer = p_consumer and l.lane = d.lane and l.run <> '' and l.ready_at >= utc_timestamp(6)
     where only_failing or l.lane is null
        or (select h.blocked or h.due_at > utc_timestamp(6) and not h.alone
              from outbox_inbox_deferred h force index (primary)
             where h.consumer = p_consumer and h.lane = d.lane
             order by h.consumer, h.lane, h.position limit 1);
    select json_arrayagg(json_array(j.lane, j.position, j.id, hex(d.copy))) into list
      from json_table(coalesce(places, '[]'), '$[*]' columns (
               lane char(32) character set ascii path '$[0]', position bigint path '$[1]',
               id char(32) character set ascii path '$[2]')) j
           straight_join outbox_inbox_deferred d force index (primary)
        on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position
     where d.message_id = unhex(j.id) and not d.blocked and (d.due_at is not null or not only_failing)
      /*!80000 for update of d skip locked */ /*M! for update skip locked */;
    set list = coalesce(list, '[]');
end$$
create procedure if not exists outbox_inbox_end_repair(
    saved varbinary(64), list longtext character set ascii)
begin
    commit and no chain no release;
    call outbox_inbox_leave(saved);
    select unhex(j.id) as message_id
      from json_table(list, '$[*]' columns (id char(32) character set ascii path '$[2]')) j;
end$$
create procedure if not exists outbox_inbox_rerun(
    p_consumer longblob, p_messages longblob, p_data longblob)
begin
    declare millis bigint default timestampdiff(microsecond, '1970-01-01', utc_timestamp(6)) div 1000;
    declare messages, list, verdicts longtext character set ascii;
    declare has_reader bool;
    declare saved varbinary(64);
    declare exit handler for 1062 begin
        call outbox_inbox_abort(saved);
        signal sqlstate '40001' set mysql_errno = 1213,
            message_text = 'a consumer changed its queue at the same time. Hint: call again';
    end;
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_check_consumer(p_consumer);
    call outbox_inbox_enter(10, saved);
    -- This lock also makes reruns take turns.
    select count(*) into has_reader from outbox_inbox_queue where consumer = p_consumer for update;
    if not has_reader then
        call outbox_reject(
            'this consumer reads no queue. Hint: run it with a client package''s consumer first');
    end if;
    select concat('[', group_concat(json_set(j.item, '$[2]', millis + 0, '$[3]', null) order by j.n), ']'),
           json_arrayagg(json_array(null, null, left(j.reference, 32), substring(j.reference, 33, 32)))
      into messages, list
      from json_table(convert(p_messages using ascii), '$[*]' columns (n for ordinality,
               item json path '$', reference char(96) character set ascii path '$[0]')) j
           straight_join outbox_inbox i force index (primary)
        on i.consumer = p_consumer and i.message_id = unhex(left(j.reference, 32));
    if messages is not null then
        -- This copy may have been dead-lettered before another one was applied. Such a letter would
        -- count as dead again without the id.
        delete i, f, x
          from json_table(list, '$[*]' columns (id char(32) character set ascii path '$[2]',
                   copy char(32) character set ascii path '$[3]')) j
               straight_join outbox_inbox i force index (primary)
            on i.consumer = p_consumer and i.message_id = unhex(j.id)
               left join outbox_inbox_final f force index (primary)
            on f.consumer = p_consumer and f.message_id = i.message_id and f.copy = unhex(j.copy)
               left join outbox_inbox_dead x force index (record)
            on x.consumer = p_consumer and x.message_id = i.message_id;
        call outbox_inbox_open_lanes(p_consumer, messages, p_data);
        call outbox_inbox_insert(p_consumer, messages, p_data, verdicts);
    end if;
    call outbox_inbox_end_repair(saved, coalesce(list, '[]'));
end$$
create table if not exists outbox_inbox_topic (
    consumer varbinary(63)  not null,
    topic    varbinary(249) not null,
    seen_at  datetime(6)    not null,
    primary key (consumer, topic)
) engine = InnoDB row_format = dynamic$$
create procedure if not exists outbox_inbox_run_report(
    p_consumer longblob, p_run longblob, p_report longblob)
begin
    declare moment datetime(6) default utc_timestamp(6);
    declare millis bigint default timestampdiff(microsecond, '1970-01-01', moment) div 1000;
    declare doc, topics, problems longtext character set utf8mb4;
    declare its_source, place varbinary(16);
    declare given_sequence, last_sequence, earlier_reports bigint;
    declare total double;
    declare started, rewound datetime(6);
    declare is_unfed, is_paused bool;
    declare saved varbinary(64);
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_check_consumer(p_consumer);
    call outbox_parse_id('run', p_run);
    call outbox_inbox_run_report_parse(p_report, doc, its_source, given_sequence, total);
    call outbox_inbox_enter(10, saved);
    select max(started_at), max(reports), max(sequence), max(rewound_at), max(swept_to)
      into started, earlier_reports, last_sequence, rewound, place
      from outbox_inbox_run where consumer = p_consumer and run = p_run;
    if started is null then
        call outbox_reject('unknown run. Hint: call outbox_inbox_run_heartbeat first');
    -- The row of a run that was silent for a day may just have been pruned.
    elseif given_sequence > coalesce(last_sequence, millis - 86400000) then
        set rewound = moment;
    end if;
    if its_source = 'inbox' then
        call outbox_inbox_run_report_is_unfed(p_consumer, earlier_reports, started, is_unfed);
    end if;
    call outbox_inbox_sweep_traces(p_consumer, place);
    call outbox_inbox_run_report_topics(p_consumer, its_source, doc, topics);
    call outbox_inbox_run_report_warnings(p_consumer, its_source, is_unfed, topics,
                                          rewound > moment - interval 1 hour, problems);
    set millis = greatest(millis, coalesce(last_sequence, 0) + 1);
    -- Assignments see the ones before them.
    update outbox_inbox_run
       set applied_per_second = (total - applied) * 1000 / (millis - last_sequence), applied = total,
           report = p_report, source = its_source, warnings = problems, reports = reports + 1,
           sequence = millis, rewound_at = rewound, swept_to = place
     where consumer = p_consumer and run = p_run;
    select count(*) into is_paused from outbox_inbox_pause where consumer = p_consumer;
    commit and no chain no release;
    call outbox_inbox_leave(saved);
    select concat('{"paused": ', if(is_paused, 'true', 'false'), ', "sequence": ', millis,
                  ', "warnings": ', coalesce(json_extract(problems, '$.*'), '[]'), '}') as response;
end$$
create procedure if not exists outbox_inbox_run_report_parse(
    inout p_report longblob, out doc longtext character set utf8mb4, out its_source varbinary(16),
    out given_sequence bigint, out total double)
begin
    declare bytes_max int default 32768;
    declare exit handler for sqlexception set p_report = null, doc = '{}', its_source = null;
    set doc = convert(coalesce(p_report, '') using utf8mb4);
    select j.source, j.sequence into its_source, given_sequence
      from json_table(doc, '$' columns (source varchar(16) path '$.source',
                                        sequence bigint path '$.sequence')) j;
    select coalesce(sum(j.applied), 0) into total
      from json_table(doc, '$.types[*]' columns (applied bigint path '$.applied')) j;
    if length(p_report) > bytes_max then
        set p_report = json_remove(doc, '$.types');
        set p_report = if(length(p_report) > bytes_max, null, p_report);
    end if;
end$$
create procedure if not exists outbox_inbox_run_report_is_unfed(
    p_consumer varbinary(63), earlier_reports bigint, started datetime(6), out is_unfed bool)
begin
    declare is_declared bool;
    declare own_history varbinary(36);
    begin
        -- An inbox alone lacks these tables.
        declare exit handler for 1146, 1054 begin end;
        select max(cast(substring_index(json_unquote(json_extract(convert(config using utf8mb4),
                        '$.broker')), '?', 1) as binary) = concat('inbox:', p_consumer))
          into is_declared from outbox_destination;
        select max(history) into own_history from outbox_store;
    end;
    select count(*) = 0 and is_declared is not true
           and (started < utc_timestamp(6) - interval 1 minute
                or is_declared is not null and earlier_reports >= 2)
      into is_unfed
      from outbox_inbox_fence where consumer = p_consumer and not (incarnation <=> own_history);
end$$
create procedure if not exists outbox_inbox_run_report_topics(
    p_consumer varbinary(63), its_source varbinary(16), doc longtext character set utf8mb4,
    out topics longtext character set utf8mb4)
begin
    declare its_topic varbinary(249);
    declare last_seen datetime(6);
    -- Null if the source names no topic.
    declare is_listed bool;
    declare room int default 10;
    declare handled cursor for
        select cast(j.topic as binary) as name, t.seen_at
          from json_table(doc, '$.types[*]' columns (n for ordinality,
                   topic text character set utf8mb4 collate utf8mb4_bin path '$.topic')) j
               left join outbox_inbox_topic t
            on t.consumer = p_consumer and t.topic = cast(j.topic as binary)
         where its_source = 'inbox' and j.n <= 100 and j.topic regexp '^[A-Za-z0-9._-]{1,249}\\z'
        union
        select topic, seen_at from outbox_inbox_topic
         where its_source = 'kafka' and consumer = p_consumer
         order by name;
    declare exit handler for not found begin end;
    open handled;
    loop
        fetch handled into its_topic, last_seen;
        select max(ascii(j.pattern) = ascii('^') or its_topic
                   like replace(replace(cast(j.pattern as binary), x'5f', x'5c5f'), '*', '%'))
          into is_listed
          from json_table(doc, '$.topics[*]' columns (pattern text character set utf8mb4 path '$')) j;
        if its_source = 'kafka' and (is_listed or last_seen < utc_timestamp(6) - interval 7 day) then
            delete from outbox_inbox_topic where consumer = p_consumer and topic = its_topic;
        elseif not is_listed and room > 0 then
            set topics = concat_ws(', ', topics, its_topic), room = room - 1;
        end if;
        if its_source = 'inbox' and (last_seen > utc_timestamp(6) - interval 1 hour) is not true then
            insert into outbox_inbox_topic values (p_consumer, its_topic, utc_timestamp(6))
                on duplicate key update seen_at = utc_timestamp(6);
        end if;
    end loop;
end$$
create procedure if not exists outbox_inbox_run_report_warnings(
    p_consumer varbinary(63), its_source varbinary(16), is_unfed bool,
    topics text character set ascii, is_rewound bool, out problems longtext character set utf8mb4)
begin
    declare shown text character set ascii default regexp_replace(
        convert(p_consumer using latin1) collate latin1_bin, '[^A-Za-z0-9._-]', '?');
    declare who text character set ascii default concat('consumer "', shown, '" ');
    -- A merge leaves out the nulls.
    set problems = json_merge_patch('{}', json_object(
        'unfed', if(is_unfed, concat(who,
            'gets no messages: it reads no broker, and no destination feeds it. Hint: run `outbox ',
            'init --consumer ', if(locate('?', shown), 'NAME', shown), '`, and restart the relay'), null),
        'unlisted_topic', if(its_source = 'inbox', concat(who,
            'handles topics that its source lacks, and would not get them from Kafka: ', topics,
            '. Hint: add them to its source, or remove them from its destination''s topics'), null),
        'dropped_topic', if(its_source = 'kafka', concat(who,
            'no longer gets topics that it handled before it moved to Kafka: ', topics,
            '. Hint: add them to its source. If it does not need them, delete its rows in the table ',
            'outbox_inbox_topic'), null),
        'rewound', if(is_rewound, concat(who,
            'went back in time: its database has lost commits, as after a restore or a failover. ',
            'Hint: run `outbox reconcile --inbox URL --resend`'), null)));
end$$
create table if not exists outbox_landmark (
    consumer varbinary(255) not null primary key,
    state    blob           not null
) engine = InnoDB row_format = dynamic$$
drop procedure if exists outbox_erase_messages$$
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
    call outbox_inbox_erase_traces();
end$$
call outbox_add('outbox_inbox_lane', 'turn', 'key turn (consumer, state, run, since, ready_at)')$$
create procedure if not exists outbox_inbox_fetch_has_work(
    p_consumer varbinary(63), p_run binary(16), me varbinary(512), out has_work bool)
begin
    select not exists (select 1 from outbox_inbox_queue where consumer = p_consumer)
        or exists (select 1 from outbox_inbox_lane force index (ready)
                    where consumer = p_consumer and state = 0 and run = ''
                      and (login <> me) is not true)
        or exists (select 1 from outbox_inbox_lane force index (ready)
                    where consumer = p_consumer and state = 1 and run = ''
                      and (login <> me) is not true
                      and ready_at <= utc_timestamp(6) and since is not null)
        or exists (select 1 from outbox_inbox_lane force index (ready)
                    where consumer = p_consumer and state in (0, 1, 2) and run > ''
                      and (run = p_run or ready_at <= utc_timestamp(6)) and since is not null)
        or exists (select 1 from outbox_inbox_deferred force index (attention)
                    where consumer = p_consumer and changed_at is not null and blocked is not null)
        or exists (select 1 from outbox_inbox_deferred force index (attention)
                    where consumer = p_consumer and changed_at is null
                      and expires_at <= utc_timestamp(6) and blocked is not null)
      into has_work;
end$$
create procedure if not exists outbox_inbox_fetch_refresh(
    p_consumer varbinary(63), p_run binary(16), held longtext character set ascii,
    stale longtext character set ascii)
begin
    call outbox_inbox_adopt(p_consumer);
    if stale is not null then
        call outbox_inbox_examine(p_consumer, stale, false);
        -- Letters are often deleted in bulk.
        call outbox_inbox_stale_lanes(p_consumer, 1000, stale);
        call outbox_inbox_examine(p_consumer, stale, false);
    end if;
    if held is not null then
        -- outbox_inbox_renew alone would let a lease shrink to 4 s.
        update json_table(held, '$[*]' columns (lane char(32) character set ascii path '$[0]')) j
               straight_join outbox_inbox_lane l force index (primary)
            on l.consumer = p_consumer and l.lane = unhex(j.lane)
           set l.run = p_run, l.ready_at = utc_timestamp(6) + interval 6 second
         where l.run in ('', x'00')
            or l.ready_at <= utc_timestamp(6) + interval if(l.run = p_run, 5, 0) second;
    end if;
    call outbox_inbox_renew(p_consumer, p_run, held);
end$$
create procedure if not exists outbox_inbox_fetch_choose(
    p_consumer varbinary(63), me varbinary(512), room int, lane_rows int,
    out lanes longtext character set ascii)
begin
    declare candidates longtext character set ascii;
    declare rounds_left int default 8;
    while rounds_left > 0 do
        call outbox_inbox_fetch_candidates(p_consumer, me, room, lane_rows, candidates);
        select json_arrayagg(json_array(j.lane, j.head, j.taken, j.n)) into lanes
          from json_table(coalesce(candidates, '[]'), '$[*]' columns (
                   lane char(32) character set ascii path '$[0]', head bigint path '$[1]',
                   taken int path '$[2]', n int path '$[3]')) j
               straight_join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.head
         where (d.blocked or d.login <> me or d.due_at > utc_timestamp(6)
                or d.expires_at <= utc_timestamp(6)) is not true
          /*!80000 for update of d skip locked */ /*M! for update skip locked */;
        if json_length(candidates) > coalesce(json_length(lanes), 0) then
            call outbox_inbox_fetch_skip(p_consumer, me, candidates, lanes);
            set rounds_left = rounds_left - 1;
        else
            set rounds_left = 0;
        end if;
    end while;
end$$
create procedure if not exists outbox_inbox_fetch_candidates(
    p_consumer varbinary(63), me varbinary(512), room int, lane_rows int,
    out lanes longtext character set ascii)
begin
    -- Retries get half of the room. Chance decides on a single row, so that neither kind starves.
    declare half int default if(room = 1, ascii(random_bytes(1)) % 2, room div 2);
    declare fresh, retries, depth, fresh_rows int;
    select (select count(*) from (
                select 1 from outbox_inbox_lane force index (ready)
                 where consumer = p_consumer and state = 0 and run = ''
                   and (login <> me) is not true limit room) f),
           (select count(*) from (
                select 1 from outbox_inbox_lane force index (ready)
                 where consumer = p_consumer and state = 1 and run = ''
                   and (login <> me) is not true
                   and ready_at <= utc_timestamp(6) and since is not null limit room) r)
      into fresh, retries;
    -- A lane gives more than 64 rows only if few lanes can run.
    set depth = least(lane_rows, greatest(64, ceil(room / greatest(fresh, 1))));
    if retries > half then
        select coalesce(sum(least(f.tail - f.head + 1, depth)), 0) into fresh_rows
          from (select head, tail from outbox_inbox_lane force index (ready)
                 where consumer = p_consumer and state = 0 and run = ''
                   and (login <> me) is not true limit room) f;
        set retries = least(retries, greatest(half, room - fresh_rows));
    end if;
    select json_arrayagg(json_array(hex(c.lane), c.head, c.taken, c.n)) into lanes
      from (select r.lane, r.head, 1 as taken, row_number() over (order by r.ready_at, r.lane) as n
              from (select lane, head, ready_at from outbox_inbox_lane force index (ready)
                     where consumer = p_consumer and state = 1 and run = ''
                       and (login <> me) is not true
                       and ready_at <= utc_timestamp(6) and since is not null
                     order by ready_at limit retries) r
            union all
            select s.lane, s.head, least(s.size, room - s.through + s.size), s.through
              from (select f.lane, f.head, f.size,
                           retries + sum(f.size) over (order by f.since, f.ready_at, f.lane
                                                       rows unbounded preceding) as through
                      from (select lane, head, since, ready_at,
                                   least(tail - head + 1, depth) as size
                              from outbox_inbox_lane force index (turn)
                             where consumer = p_consumer and state = 0 and run = ''
                               and (login <> me) is not true
                             order by since, ready_at limit room) f) s
             where s.through - s.size < room) c;
end$$
create procedure if not exists outbox_inbox_fetch_skip(
    p_consumer varbinary(63), me varbinary(512), candidates longtext character set ascii,
    lanes longtext character set ascii)
begin
    declare skipped longtext character set ascii;
    select json_arrayagg(json_array(o.lane, o.head)) into skipped
      from (select j.lane, j.head
              from json_table(json_merge_preserve(candidates, coalesce(lanes, '[]')), '$[*]'
                       columns (lane char(32) character set ascii path '$[0]',
                                head bigint path '$[1]')) j
             group by j.lane, j.head having count(*) = 1) o;
    call outbox_inbox_examine(p_consumer, skipped, false);
    update json_table(skipped, '$[*]' columns (lane char(32) character set ascii path '$[0]',
               head bigint path '$[1]')) j
           straight_join outbox_inbox_lane l force index (primary)
        on l.consumer = p_consumer and l.lane = unhex(j.lane)
       set l.run = x'00', l.ready_at = utc_timestamp(6) + interval 1 second
     where l.head = j.head and (l.login <> me) is not true
       and (l.state = 0 or l.state = 1 and l.ready_at <= utc_timestamp(6));
end$$
create procedure if not exists outbox_inbox_fetch_lease(
    p_consumer varbinary(63), p_run binary(16), me varbinary(512),
    lanes longtext character set ascii, out chosen longtext character set ascii)
begin
    declare any_alone bool;
    -- Each row is found by its key. A range would read the rest of a long lane.
    select json_arrayagg(json_array(s.lane, s.position, s.attempts, s.n, s.k)), max(s.alone)
      into chosen, any_alone
      from (select r.*, sum(r.size) over (order by r.n, r.k rows unbounded preceding) as through
              from (select j.lane, j.n, o.k, d.position, d.attempts, d.alone,
                           coalesce(d.bytes, 65536) as size,
                           sum(o.k > 1 and (d.blocked or d.login <> me or d.due_at is not null
                                            or d.expires_at <= utc_timestamp(6)) is true)
                           over (partition by j.n order by o.k rows unbounded preceding) as stops
                      from json_table(lanes, '$[*]' columns (
                               lane char(32) character set ascii path '$[0]',
                               head bigint path '$[1]', taken int path '$[2]', n int path '$[3]')) j
                           straight_join json_table(concat('[0', repeat(',0', j.taken - 1), ']'),
                                                    '$[*]' columns (k for ordinality)) o
                           straight_join outbox_inbox_deferred d force index (primary)
                        on d.consumer = p_consumer and d.lane = unhex(j.lane)
                           and d.position = j.head + cast(o.k as signed) - 1) r
             where r.stops = 0) s
     where s.through - s.size < 16777216;
    update json_table(chosen, '$[*]' columns (lane char(32) character set ascii path '$[0]',
               k int path '$[4]')) j
           straight_join outbox_inbox_lane l force index (primary)
        on l.consumer = p_consumer and l.lane = unhex(j.lane)
       set l.run = p_run, l.ready_at = utc_timestamp(6) + interval 6 second
     where j.k = 1;
    if any_alone then
        -- outbox_inbox_due knows no leases. If two processes began such a row at once, each would
        -- take the other's attempt for a crash.
        update json_table(chosen, '$[*]' columns (lane char(32) character set ascii path '$[0]',
                   position bigint path '$[1]', k int path '$[4]')) j
               straight_join outbox_inbox_deferred d force index (primary)
            on d.consumer = p_consumer and d.lane = unhex(j.lane) and d.position = j.position
           set d.due_at = utc_timestamp(6) + interval 2 second
         where j.k = 1 and d.alone;
    end if;
end$$
create procedure if not exists outbox_inbox_fetch_lanes(
    p_consumer longblob, p_run longblob, p_held longblob, p_max_rows bigint, p_lane_rows bigint)
begin
    declare room int default least(greatest(p_max_rows, 0), 4096);
    declare held, stale, lanes, chosen longtext character set ascii;
    declare me varbinary(512);
    declare saved varbinary(64);
    declare has_work bool default true;
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_check_consumer(p_consumer);
    if (p_run is not null and p_max_rows >= 0 and p_lane_rows >= 1) is not true then
        call outbox_reject(
            'invalid run or count. Hint: max_rows must be 0 or more, and lane_rows 1 or more');
    end if;
    call outbox_parse_id('run', p_run);
    call outbox_inbox_login(me);
    call outbox_inbox_enter(10, saved);
    call outbox_inbox_split('held', p_held, held);
    if held is null then
        -- Most polls find the queue empty, which is cheaper to check than whether anything can run.
        select not exists (select 1 from outbox_inbox_queue where consumer = p_consumer)
            or exists (select 1 from outbox_inbox_lane force index (primary)
                        where consumer = p_consumer)
            or exists (select 1 from outbox_inbox_deferred force index (attention)
                        where consumer = p_consumer and changed_at is not null
                          and blocked is not null)
          into has_work;
    end if;
    if has_work then
        select if(count(*) > 0, 0, room) into room from outbox_inbox_pause
         where consumer = p_consumer;
        if room > 0 then
            call outbox_inbox_stale_lanes(p_consumer, 16, stale);
        end if;
        if held is null and stale is null then
            call outbox_inbox_fetch_has_work(p_consumer, p_run, me, has_work);
        end if;
    end if;
    if has_work then
        call outbox_inbox_fetch_refresh(p_consumer, p_run, held, stale);
        if room > 0 then
            call outbox_inbox_fetch_choose(p_consumer, me, room, least(p_lane_rows, room), lanes);
        end if;
        if lanes is not null then
            call outbox_inbox_fetch_lease(p_consumer, p_run, me, lanes, chosen);
        end if;
        -- The rows are sent after the commit, so that the caller can claim them at once.
        call outbox_inbox_restart();
    end if;
    select lower(hex(concat(d.message_id, d.copy, d.lane))) as reference, d.attempts, d.alone,
           d.record_partition as `partition`, d.record_offset as `offset`, d.record_key as `key`,
           d.payload, d.envelope
      from json_table(coalesce(chosen, '[]'), '$[*]' columns (
               lane char(32) character set ascii path '$[0]', position bigint path '$[1]',
               attempts int path '$[2]', n int path '$[3]')) c
           straight_join outbox_inbox_deferred d force index (primary)
        on d.consumer = p_consumer and d.lane = unhex(c.lane) and d.position = c.position
     where d.attempts = c.attempts and not d.blocked
     order by c.n, c.position;
    commit and no chain no release;
    call outbox_inbox_leave(saved);
end$$
insert ignore into outbox_migrations values (6, 'changes', true,
    '525c2bf8405c7c3bc51e7e78bc38cb0229e7e8695630fed8db0472fdffcbe76c559361e3ec7dc3701a65206bbe585c3b',
    utc_timestamp(6))$$
call outbox_add('outbox_relay', 'config', 'config mediumblob invisible')$$
call outbox_add('outbox_visit', 'config', 'config mediumblob invisible')$$
create procedure if not exists outbox_inbox_rename(p_old longblob, p_new longblob, p_dry_run bool)
begin
    declare is_running, is_taken bool;
    declare applied bigint;
    declare saved varbinary(64);
    declare exit handler for sqlexception begin call outbox_inbox_abort(saved); resignal; end;
    call outbox_check_consumer(p_old);
    call outbox_check_consumer(p_new);
    if p_old = p_new or p_dry_run is null then
        call outbox_reject('the names must differ, and dry_run must be true or false');
    end if;
    call outbox_inbox_enter(10, saved);
    select count(*) > 0 into is_running from (
        select 1 from outbox_inbox_process
         where consumer in (p_old, p_new) and running and seen_at > utc_timestamp(6) - interval 1 minute
        union all
        select 1 from outbox_inbox_run
         where consumer in (p_old, p_new) and not stopped and silent_at > utc_timestamp(6)) processes;
    select exists (select 1 from outbox_inbox_deferred where consumer = p_new)
           or exists (select 1 from outbox_inbox_dead where consumer = p_new) into is_taken;
    if is_running then
        call outbox_reject('the consumer is running. Hint: stop its processes. One that was killed counts for a minute');
    elseif is_taken then
        call outbox_reject('the new name has queued or dead messages of its own. Hint: apply or discard those first');
    end if;
    select count(*) into applied from outbox_inbox where consumer = p_old;
    if not p_dry_run then
        delete from outbox_inbox_consumer where consumer = p_new;
        update outbox_inbox_consumer set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_dead where consumer = p_new;
        update outbox_inbox_dead set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_deferred where consumer = p_new;
        update outbox_inbox_deferred set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_failure where consumer = p_new;
        update outbox_inbox_failure set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_fence where consumer = p_new;
        update outbox_inbox_fence set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_lane where consumer = p_new;
        update outbox_inbox_lane set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_pause where consumer = p_new;
        update outbox_inbox_pause set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_process where consumer = p_new;
        update outbox_inbox_process set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_queue where consumer = p_new;
        update outbox_inbox_queue set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_run where consumer = p_new;
        update outbox_inbox_run set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_started where consumer = p_new;
        update outbox_inbox_started set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_suspect where consumer = p_new;
        update outbox_inbox_suspect set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_topic where consumer = p_new;
        update outbox_inbox_topic set consumer = p_new where consumer = p_old;
        -- These keep the new name's row where both have one.
        update ignore outbox_inbox set consumer = p_new where consumer = p_old;
        delete from outbox_inbox where consumer = p_old;
        update ignore outbox_inbox_final set consumer = p_new where consumer = p_old;
        delete from outbox_inbox_final where consumer = p_old;
        update ignore outbox_inbox_pruned set consumer = p_new where consumer = p_old;
        update outbox_inbox_pruned n join outbox_inbox_pruned o on o.consumer = p_old
           set n.up_to = greatest(n.up_to, o.up_to) where n.consumer = p_new;
        delete from outbox_inbox_pruned where consumer = p_old;
    end if;
    commit and no chain no release;
    call outbox_inbox_leave(saved);
    select applied;
end$$
insert ignore into outbox_migrations values (7, 'changes', true,
    'c56a5153467822f11e6065492a9ee5a6a4b8bf1a78c4c89ba5ea505299e4e997048a05cd70945901375f20581e6dd2dd',
    utc_timestamp(6))$$
commit$$
set character_set_client = @outbox_client, character_set_results = @outbox_results,
    collation_connection = @outbox_collation, session sql_mode = @outbox_mode,
    @outbox_client = null, @outbox_results = null, @outbox_collation = null, @outbox_mode = null$$
delimiter ;
