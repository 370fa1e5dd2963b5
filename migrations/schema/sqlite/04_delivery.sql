-- Cursors, delivery records and the decisions of operators.

-- Cursors: every seq at or below was sent, or has a delivery row or marker. Writers take turns in
-- SQLite and nothing is vacuumed, so one updated row is the cheapest there is. The window is what
-- `outbox status` computes the rate from.
create table outbox_progress (
    destination   text    not null primary key
                  references outbox_destination (name) on delete cascade,
    cursor        integer not null,
    settled_at    integer not null,
    window_cursor integer not null,
    window_at     integer not null,
    rate          real    not null default 0
) strict, without rowid;

-- The cursor of each destination, every 10 s in which it moved (docs/operations/reconcile.md).
create table outbox_progress_history (
    destination text    not null references outbox_destination (name) on delete cascade,
    settled_at  integer not null,
    cursor      integer not null,
    primary key (destination, settled_at)
) strict, without rowid;

-- Messages that were sent out of order: retried, parked or resent.
create table outbox_sent_late (
    destination text    not null references outbox_destination (name) on delete cascade,
    seq         integer not null,
    sent_at     integer not null,
    primary key (destination, seq)
) strict, without rowid;
create index outbox_sent_late_sent_at on outbox_sent_late (sent_at);

-- Delivery records. A message that is sent at its first attempt has none.
create table outbox_delivery (
    destination  text    not null references outbox_destination (name) on delete cascade,
    seq          integer not null,
    topic        text    not null,
    key          text,
    state        text    not null
                 check (state in ('retrying', 'parked', 'scheduled', 'dead', 'expired', 'discarded')),
    attempts     integer not null,
    next_attempt integer,
    last_error   text,
    redelivery   integer not null,
    blocks_key   integer not null,
    updated_at   integer,
    primary key (destination, seq)
) strict, without rowid;
create index outbox_delivery_due on outbox_delivery (destination, next_attempt, seq)
    where next_attempt is not null;
create index outbox_delivery_key on outbox_delivery (destination, topic, key, seq)
    where key is not null;
create index outbox_delivery_seq on outbox_delivery (seq);
create index outbox_delivery_state on outbox_delivery (destination, state, topic, key, blocks_key)
    where state = 'retrying' or state = 'parked' or state = 'dead';
create index outbox_delivery_state_seq on outbox_delivery (destination, state, seq);

-- A key with more followers than rows are kept for: from_seq and all later seqs of the key wait.
create table outbox_parked_key (
    destination text    not null references outbox_destination (name) on delete cascade,
    topic       text    not null,
    key         text    not null,
    from_seq    integer not null,
    primary key (destination, topic, key)
) strict, without rowid;

-- Operators' pending requests. Only the leader applies one, in a settle, which deletes the row.
-- seqs is a JSON array of at most 1,000.
create table outbox_request (
    id          integer primary key autoincrement,
    destination text    not null references outbox_destination (name) on delete cascade,
    action      text    not null check (action in ('resend', 'discard', 'unblock')),
    seqs        text    not null,
    created_at  integer not null,
    -- The limit in messages a second. NULL: no limit.
    rate        integer,
    -- The leader skips the messages that were sent or discarded meanwhile. Older relays do not.
    unsent_only integer not null default 0
) strict;
create index outbox_request_destination on outbox_request (destination, id);

-- An operator's replacement for a message's payload and headers, for one destination. The message
-- stays as it was committed, and other destinations get the original.
create table outbox_edited (
    destination text    not null references outbox_destination (name) on delete cascade,
    seq         integer not null,
    payload     blob    not null,
    headers     text    not null,
    edited_at   integer not null,
    primary key (destination, seq)
) strict, without rowid;

-- One row for each decision, with its time and its number of messages. SQLite has no logins, so any
-- user who can write the file may have made it.
create table outbox_audit (
    id       integer not null primary key autoincrement,
    at       integer not null,
    action   text    not null,
    subject  text    not null,
    messages integer not null,
    -- The dashboard user who decided.
    actor    text,
    -- The cause and the patch of a repair. operations/src/audit.rs defines the JSON.
    detail   text
) strict;
create index outbox_audit_at on outbox_audit (at);
