-- Newer texts of the migrations' procedures. A store gets them only where it lacks the procedure, so
-- callers must work with either text (see "MySQL and MariaDB" in ../README.md).

delimiter $$

create procedure if not exists outbox_check_headers(place longblob, inout headers longblob)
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

create procedure if not exists outbox_inbox_open_lane(
    p_consumer varbinary(63), p_key longblob, p_headers longblob, inout its_lane binary(16))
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

create procedure if not exists outbox_replication()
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

delimiter ;
