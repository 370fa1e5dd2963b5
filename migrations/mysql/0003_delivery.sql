-- What relays and operators use (docs/internals/mysql.md). Writers touch none of these tables.

-- The order of the messages: the rows from first_n on have the seqs from first_seq through last_seq.
-- A run stays within one block of 64 seqs, so that a join finds a seq by equality.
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
) engine = InnoDB row_format = dynamic;

-- The sequencer's state. A row has no seq yet if its number is above high_n or in a gap.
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
) engine = InnoDB row_format = dynamic;

-- Which store this is, as JSON: its history, its database and server, and the addresses at which
-- relays reached it. Null until a relay opens it. outbox-mysql/src/identity.rs has the rules.
create table if not exists outbox_store (
    one     tinyint       not null primary key,
    history varbinary(36),
    home    blob,
    -- A relay increments it to flush what other relays committed.
    flushes bigint        not null default 0,
    -- The sweep continues after this number.
    swept_n bigint        not null default 0
) engine = InnoDB row_format = dynamic;

-- Rows that are only locked. `operator` serializes operators' changes and retention. `unrouted`
-- serializes the settles that count messages without a route.
create table if not exists outbox_lock (
    name varbinary(16) not null primary key
) engine = InnoDB row_format = dynamic;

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
) engine = InnoDB row_format = dynamic;

-- The names that destinations had, with the last epoch that brokers know for each.
create table if not exists outbox_former_name (
    name       varbinary(63) not null primary key,
    epoch      bigint        not null,
    -- Null if the destination was removed.
    renamed_to varbinary(63),
    foreign key (renamed_to) references outbox_destination (name) on update cascade on delete set null
) engine = InnoDB row_format = dynamic;

-- The topics that a destination covers, from from_seq through to_seq.
create table if not exists outbox_route (
    id          bigint         not null auto_increment primary key,
    destination varbinary(63)  not null,
    pattern     varbinary(249) not null,
    from_seq    bigint         not null,
    to_seq      bigint,
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic;

create table if not exists outbox_unrouted (
    topic     varbinary(249) not null primary key,
    messages  bigint         not null,
    first_seq bigint         not null,
    last_seq  bigint         not null
) engine = InnoDB row_format = dynamic;

-- Heartbeats. Relays compare only `beat`, on their own clocks.
create table if not exists outbox_relay (
    instance varbinary(255) not null primary key,
    beat     bigint         not null,
    beat_at  datetime(6)    not null,
    report   longblob
) engine = InnoDB row_format = dynamic;

create table if not exists outbox_lease (
    destination varbinary(63) not null primary key,
    owner       varbinary(255),
    epoch       bigint        not null,
    changed_at  datetime(6)   not null,
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic;

-- Every seq after start_seq through cursor_seq was sent, or has a delivery record or a marker.
create table if not exists outbox_progress (
    destination varbinary(63) not null primary key,
    start_seq   bigint        not null,
    cursor_seq  bigint        not null,
    settled_at  datetime(6)   not null,
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic;

-- The cursor of each destination, every 10 s in which it moved.
create table if not exists outbox_progress_history (
    destination varbinary(63) not null,
    settled_at  datetime(6)   not null,
    cursor_seq  bigint        not null,
    primary key (destination, settled_at),
    key settled_at (settled_at),
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic;

-- Messages that were sent out of turn: retried, parked or resent.
create table if not exists outbox_sent_late (
    destination varbinary(63) not null,
    seq         bigint        not null,
    sent_at     datetime(6)   not null,
    primary key (destination, seq),
    key sent_at (sent_at),
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic;

-- Delivery records. A message that is sent at its first attempt has none.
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
) engine = InnoDB row_format = dynamic;

-- Markers: from_seq and all later messages of the key wait, without a record each.
create table if not exists outbox_parked_key (
    destination varbinary(63)   not null,
    topic       varbinary(747)  not null,
    message_key varbinary(1536) not null,
    from_seq    bigint          not null,
    primary key (destination, topic, message_key),
    key of_key (topic, message_key),
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic;

-- What operators asked for. The leader applies a request, and deletes it in the same settle.
create table if not exists outbox_request (
    id          bigint        not null auto_increment primary key,
    destination varbinary(63) not null,
    action      varbinary(16) not null,
    messages    int           not null,
    -- Messages per second, or null for no limit.
    rate        int,
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic;

create table if not exists outbox_request_message (
    request bigint not null,
    seq     bigint not null,
    primary key (request, seq),
    key seq (seq),
    foreign key (request) references outbox_request (id) on delete cascade
) engine = InnoDB row_format = dynamic;

-- What a destination is sent in place of a message's own payload and headers.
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
) engine = InnoDB row_format = dynamic;

-- Failed attempts, for the timeline of a message.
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
) engine = InnoDB row_format = dynamic;

-- The dashboard's rates and backlogs, one sample a minute.
create table if not exists outbox_sample (
    minute  datetime(6) not null primary key,
    figures longblob    not null
) engine = InnoDB row_format = dynamic;

-- How far each file was imported, by the SHA-256 of its name.
create table if not exists outbox_import (
    source_hash binary(32) not null primary key,
    source      longblob   not null,
    position    bigint     not null
) engine = InnoDB row_format = dynamic;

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
) engine = InnoDB row_format = dynamic;

-- Prepared messages (docs/guides/prepared.md). A decided one keeps only its digest.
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
) engine = InnoDB row_format = dynamic;

insert ignore into outbox_head (one) values (1);
insert ignore into outbox_store (one) values (1);
insert ignore into outbox_lock (name) values ('operator'), ('unrouted');

delimiter $$

-- Appends runs, a JSON array of [first_seq, last_seq, first_n], and replaces the gaps. It does
-- nothing if the head is no longer at p_version. Returns one row: whether it wrote. It commits, so
-- a frozen relay holds no lock. It locks no message.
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

-- The first statement of a settle's transaction. It verifies the lease, deletes the applied
-- requests (a JSON array of ids) and advances the cursor. After an error, the transaction is rolled
-- back. read_seq and read_id name the last message that the relay read.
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

-- Deletes the messages from from_seq through to_seq, at most 10,000, that are older than p_before
-- and that nothing needs. Returns one row with their number, or null if an operator holds the lock.
--
-- It locks committed rows by primary key only. A range would lock a writer's row beside it.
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

-- Writes an audit record with the caller's login.
create procedure if not exists outbox_note_decision(
    p_action varbinary(32), p_subject blob, p_messages bigint, p_actor blob)
begin
    insert into outbox_audit (decided_at, login, actor, action, subject, messages)
    values (utc_timestamp(6), user(), p_actor, p_action, p_subject, p_messages);
end$$

-- Deletes audit records that are older than `before`, and than 90 days.
create procedure if not exists outbox_prune_audit(p_before datetime(6))
begin
    delete from outbox_audit where decided_at < least(p_before, utc_timestamp(6) - interval 90 day)
     order by decided_at limit 10000;
end$$

-- Repairs the head after tables were emptied or reset by hand. It does nothing if the head is no
-- longer at p_version. Call it in a transaction at READ COMMITTED.
--
-- `emptied`: no message with a seq is left, so the numbers may start again. The sequence is raised
-- above every seq in use; if that was necessary, all leases but that of `keep` are released.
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

-- Enqueues a prepared message or discards it, unless it was decided before. Returns one row with
-- its state, which is null if the client has no such message. Call it in a transaction.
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

delimiter ;
