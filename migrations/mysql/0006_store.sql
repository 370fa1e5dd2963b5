
-- The part of this migration that an inbox alone does not get.

-- A message that each consumer has applied, as a relay last saw it (outbox_inbox_landmark).
create table if not exists outbox_landmark (
    consumer varbinary(255) not null primary key,
    state    blob           not null
) engine = InnoDB row_format = dynamic;

delimiter $$

drop procedure if exists outbox_erase_messages$$

-- The last step of an erasure, as in 0004_erase.sql. Its own last statement deletes stack traces.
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

delimiter ;
