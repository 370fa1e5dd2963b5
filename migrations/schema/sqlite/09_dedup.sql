-- The keys of enqueue_once, by the SHA-256 of topic, a space and key. A key is free from window_end
-- on, and maintenance then deletes its row.
create table outbox_dedup (
    hash       blob    not null primary key,
    id         blob    not null,
    window_end integer not null
) strict, without rowid;

create index outbox_dedup_window_end on outbox_dedup (window_end);
