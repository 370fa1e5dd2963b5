-- Messages that wait under a name. NULL stands for the usual value, as in outbox_message.
create table outbox_timer (
    name         text    not null primary key,
    id           blob    not null,
    topic        text    not null,
    key          text,
    content_type text,
    -- When a relay next handles it.
    fire_at      integer not null,
    -- When it was first set. With cron: when the schedule was set, or its last occurrence.
    since        integer not null,
    cron         text,
    time_zone    text,
    -- Why a relay could not fire it.
    problem      text,
    headers      text,
    payload      blob    not null
) strict;

create index outbox_timer_due on outbox_timer (fire_at);
create index outbox_timer_problem on outbox_timer (problem) where problem is not null;
