
-- The store's payload limit (docs/guides/large-payloads.md). Without a row it is 1 MiB.
create table if not exists outbox_payload_limit (
    one   tinyint not null primary key,
    bytes int     not null
) engine = InnoDB row_format = dynamic;

delimiter $$

-- Reads the limit. SELECT INTO takes no lock, unlike a subquery in SET.
create procedure if not exists outbox_read_payload_limit(out most int)
begin
    select coalesce(max(bytes), 1048576) into most from outbox_payload_limit;
end$$

-- Returns one row: the size of the largest payload that the store accepts, in bytes.
create procedure if not exists outbox_payload_limit()
begin
    declare most int;
    call outbox_read_payload_limit(most);
    select most as bytes;
end$$

-- Sets that size, to at most the 16777215 bytes that a MEDIUMBLOB holds. A statement can hold a
-- payload as Base64 in hexadecimal, which takes almost three times its size.
--
-- Relays before 1.0 do not bound their memory with larger payloads. So a higher limit is rejected
-- while one runs, and records migration 4 as breaking, which keeps them from starting. That record
-- stays when the limit is lowered, because large messages may still be stored.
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

-- outbox_check_message rejects every payload above 1 MiB. It cannot be replaced while writers run,
-- because MySQL would drop it first and valid messages would fail meanwhile. No valid message
-- reaches outbox_reject, so that is replaced instead, and applies the store's limit.
drop procedure if exists outbox_reject$$

-- Raises SQLSTATE 22023, unless the problem is a payload that the store's limit allows. MySQL allows
-- 128 characters.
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

delimiter ;
