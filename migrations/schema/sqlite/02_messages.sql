-- The message table.

-- Nothing changes a message once it is inserted; retention deletes it. AUTOINCREMENT, or seq would
-- start again when retention has emptied the table, below every cursor. The payload is the last
-- column: a query of the others need not read its overflow pages. NULL stands for the usual value
-- (content type application/json, no headers).
create table outbox_message (
    seq           integer primary key autoincrement,
    id            blob    not null,
    topic         text    not null,
    key           text,
    content_type  text,
    headers       text,
    created_at    integer not null,
    deliver_after integer,
    expires_at    integer,
    payload       blob    not null
) strict;

-- The progress of each imported file. It advances in the transaction that enqueues the lines.
create table outbox_import (
    source   text    not null primary key,
    position integer not null
) strict, without rowid;
