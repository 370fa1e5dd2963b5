-- The consumer's side. It can be installed alone, in the consumer's own database.
--
-- Names, topics and keys are VARBINARY, because even utf8mb4_bin equates 'a' with 'a '. Times are
-- UTC. Ids are the 16 bytes of a UUID. Arguments are LONGBLOB, because a narrower type would be
-- truncated under the caller's sql_mode before the procedure could check it.

-- The ids of the messages that each consumer has applied.
create table if not exists outbox_inbox (
    consumer    varbinary(63) not null,
    message_id  binary(16)    not null,
    accepted_at datetime(6)   not null,
    primary key (consumer, message_id)
) engine = InnoDB row_format = dynamic;

-- The records that a consumer could not apply. A record without an id has an empty message_id.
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
) engine = InnoDB row_format = dynamic;

-- The lag that each process of a consumer reported last.
create table if not exists outbox_inbox_consumer (
    consumer           varbinary(63) not null,
    instance           varbinary(63) not null,
    waits_since        datetime(6),
    waiting            bigint,
    applied_per_second double,
    arrived_per_second double,
    reported_at        datetime(6)   not null,
    primary key (consumer, instance)
) engine = InnoDB row_format = dynamic;

-- Up to when a consumer's ids were pruned. An older message may have been applied without a trace.
create table if not exists outbox_inbox_pruned (
    consumer varbinary(63) not null primary key,
    up_to    datetime(6)   not null
) engine = InnoDB row_format = dynamic;

delimiter $$

-- Raises SQLSTATE 22023. MySQL allows 128 characters.
create procedure if not exists outbox_reject(problem longblob)
begin
    declare shown varchar(128) character set utf8mb4 default regexp_replace(
        convert(left(problem, 128) using latin1) collate latin1_bin, '[^ -~]', '?');
    signal sqlstate '22023' set message_text = shown;
end$$

-- Converts a UUID in text form to its 16 bytes.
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

-- Converts a DATETIME, or RFC 3339 text, to UTC. A time without an offset is UTC.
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
begin
    if (length(consumer) between 1 and 63) is not true then
        call outbox_reject(concat('consumer is ', coalesce(length(consumer), 0),
                                  ' bytes long, the limits are 1 and 63'));
    end if;
end$$

-- Records that a consumer applied a message. Returns one row: 1 the first time, 0 for a duplicate.
-- INSERT IGNORE would hide other errors, and ON DUPLICATE KEY UPDATE counts both cases alike.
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

-- Stores a record that a consumer could not apply. A record that fails again replaces its dead
-- letter, under a new id.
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

-- Reports the lag of one process of a consumer. Call it outside a transaction.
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

-- Deletes up to max_rows ids, at most 10,000, that a consumer accepted more than older_than_seconds
-- ago, and the dead letters of those messages. Returns one row with the number of ids. It commits,
-- and fails inside a transaction. It locks only the rows that it deletes.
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

delimiter ;
