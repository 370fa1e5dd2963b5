-- The store's identity, its relays, and which of them leads each destination.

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
insert ignore into outbox_store (one) values (1);
-- Where retention continues (outbox-core/src/store_rules/retention.rs).
call outbox_add('outbox_store', 'retention_front', 'column retention_front bigint not null default 0');
call outbox_add('outbox_store', 'retention_again', 'column retention_again bigint not null default 0');
-- Every message that retention has deleted was created before this time.
call outbox_add('outbox_store', 'retention_cutoff', 'column retention_cutoff datetime(6)');
-- The name that relays set in the header outbox-store of this store's messages. It tells an erasure
-- which rows of the inbox are this store's.
call outbox_add('outbox_store', 'name', 'column name varbinary(255)');

-- Heartbeats. Relays compare only `beat`, on their own clocks.
create table if not exists outbox_relay (
    instance varbinary(255) not null primary key,
    beat     bigint         not null,
    beat_at  datetime(6)    not null,
    report   longblob
) engine = InnoDB row_format = dynamic;
-- Each relay publishes its configuration beside its heartbeat or its visit
-- (outbox-core/src/fleet/config.rs). Relays up to 1.2.0 leave it null. The columns are invisible,
-- because an insert that names no columns must keep working.
call outbox_add('outbox_relay', 'config', 'config mediumblob invisible');

-- The last visit of each relay that serves many stores. It sends no heartbeat to an idle store.
create table if not exists outbox_visit (
    instance   varbinary(255) not null primary key,
    visited_at datetime(6)    not null,
    -- Microseconds.
    valid_for  bigint         not null
) engine = InnoDB row_format = dynamic;
-- As in outbox_relay.
call outbox_add('outbox_visit', 'config', 'config mediumblob invisible');

-- The leader of each destination. Every claim increases its epoch.
create table if not exists outbox_lease (
    destination varbinary(63) not null primary key,
    owner       varbinary(255),
    epoch       bigint        not null,
    changed_at  datetime(6)   not null,
    foreign key (destination) references outbox_destination (name) on update cascade on delete cascade
) engine = InnoDB row_format = dynamic;

-- The alerts that have fired and are not resolved, so that another relay can resolve them.
-- outbox-core/src/alert.rs defines the id and the JSON.
create table if not exists outbox_open_alert (
    id    bigint not null primary key,
    alert text character set utf8mb4 collate utf8mb4_bin not null
) engine = InnoDB row_format = dynamic;

-- A message that each consumer has applied, as a relay last saw it (outbox_inbox_landmark).
create table if not exists outbox_landmark (
    consumer varbinary(255) not null primary key,
    state    blob           not null
) engine = InnoDB row_format = dynamic;

delimiter $$

-- Returns one row: the threads that replicate to this server, and those that replicate from it. Both
-- are 0 unless the definer has PROCESS.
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

delimiter ;
