
-- Appends to a consumer's queue. All of migration 6 but 0006_store.sql also serves an inbox alone.

delimiter $$

-- outbox_inbox_append, except that one key's backlog does not fill the queue of a running consumer.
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

-- Raises the destination's epoch to p_epoch, and returns its newest one.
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

-- Counts the rows that can run. While a process reads the queue, a leased lane counts as one row
-- and any other as at most 10, so that a few busy keys cannot keep the others out.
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

-- Undoes outbox_inbox_enter after an error, if that was called.
create procedure if not exists outbox_inbox_abort(saved varbinary(64))
begin
    if saved is not null then
        rollback and no chain no release;
        call outbox_inbox_leave(saved);
    end if;
end$$

delimiter ;
