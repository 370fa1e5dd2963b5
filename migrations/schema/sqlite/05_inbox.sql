-- The consumer's side. It can also be created alone, in the consumer's own file.

-- The ids of the messages that each consumer has applied.
create table outbox_inbox (
    consumer    text    not null,
    message_id  blob    not null,
    accepted_at integer not null,
    primary key (consumer, message_id)
) strict, without rowid;
create index outbox_inbox_accepted on outbox_inbox (consumer, accepted_at);

-- The records that a consumer could not apply.
create table outbox_inbox_dead (
    -- Never reused, so that deleting a dead letter by its id cannot hit a newer one.
    id           integer primary key autoincrement,
    consumer     text    not null,
    message_id   blob,
    topic        text    not null,
    "partition"  integer not null,
    "offset"     integer not null,
    key          blob,
    payload      blob    not null,
    content_type text,
    headers      text    not null default '{}',
    attempts     integer not null,
    error        text    not null,
    dead_at      integer not null
) strict;
create unique index outbox_inbox_dead_record
    on outbox_inbox_dead (consumer, ifnull(message_id, x''), topic, "partition", "offset");

-- The progress that each process of a consumer reports every few seconds, for `outbox status` and
-- the relays' alerts. The table is in the consumer's own file, so it can be created alone. Times
-- are milliseconds since 1970.
create table outbox_inbox_consumer (
    consumer           text    not null,
    instance           text    not null,
    -- The enqueue time of the oldest unapplied message, or null if there is none.
    waits_since        integer,
    -- The number of unapplied messages, or null if it is unknown.
    waiting            integer,
    applied_per_second real,
    arrived_per_second real,
    reported_at        integer not null,
    primary key (consumer, instance)
) strict, without rowid;

-- The time up to which a consumer's ids were pruned, in milliseconds since 1970. A message that is
-- no newer may have been applied although the inbox lacks its id.
create table outbox_inbox_pruned (
    consumer text    not null primary key,
    up_to    integer not null
) strict, without rowid;

-- Pruning an id also deletes the dead letter of its message.
create trigger outbox_inbox_forgotten after delete on outbox_inbox begin
    delete from outbox_inbox_dead where consumer = old.consumer and ifnull(message_id, x'') = old.message_id;
    insert into outbox_inbox_pruned (consumer, up_to) values (old.consumer, old.accepted_at)
        on conflict do update set up_to = max(up_to, excluded.up_to);
end;
