-- The history that the dashboard shows (docs/operations/dashboard.md).

-- Failed attempts, for the timeline of a message. They outlive its delivery record, and are kept
-- for the retention. Each resend of a dead message has a new redelivery number.
create table outbox_attempt (
    destination text    not null
                references outbox_destination (name) on update cascade on delete cascade,
    seq         integer not null,
    redelivery  integer not null,
    number      integer not null,
    failed_at   integer not null,
    error       text    not null,
    primary key (destination, seq, redelivery, number)
) strict, without rowid;
create index outbox_attempt_failed_at on outbox_attempt (failed_at);

-- Rates and backlogs, one sample a minute. operations/src/history.rs defines the JSON.
create table outbox_sample (
    minute  integer primary key,
    figures text    not null
) strict;
