-- Destinations, their routes, and the relays that lead them.

-- One row for each destination. config is the destination as declared (JSON). id is the order of
-- creation: the first one that is not paused counts what no route covers.
create table outbox_destination (
    id              integer primary key autoincrement,
    name            text    not null unique,
    config          text    not null,
    paused          integer not null default 0,
    control_version integer not null default 1,
    -- Previous names (a JSON array). A relay that still has one must not declare it again.
    former          text    not null default '[]',
    -- The id and the address of the broker log, if the broker is a local directory.
    log             blob,
    log_address     text,
    -- The result of the last scheduled reconciliation (JSON).
    reconciled      text,
    -- The name by which brokers fence relays and drop duplicates. A rename does not change it.
    publisher       text    not null default ''
) strict;

-- Which topics a destination covers, and for which range of seqs (both ends included; an open end
-- is NULL). A change of patterns closes the old routes at the last seq and opens new ones.
create table outbox_route (
    id          integer primary key,
    destination text    not null references outbox_destination (name) on delete cascade,
    pattern     text    not null,
    from_seq    integer not null,
    to_seq      integer
) strict;
create index outbox_route_destination on outbox_route (destination);

-- The last epoch of each former destination name, which brokers remember too. A destination that
-- reuses the name continues after it. Otherwise its relays would be fenced once for each earlier
-- leader.
create table outbox_removed (
    name  text    not null primary key,
    epoch integer not null
) strict, without rowid;

-- Messages that no route covered: a mistyped topic is a lost message.
create table outbox_unrouted (
    topic text    not null primary key,
    count integer not null,
    first integer not null,
    last  integer not null
) strict, without rowid;

-- Heartbeats. A relay is dead when its column beat has not changed for the TTL on the observer's
-- clock. beat_at is for display, and for pruning relays that have been gone for days.
create table outbox_relay (
    instance text    not null primary key,
    beat     integer not null,
    beat_at  integer not null,
    -- The state of each destination (JSON), for `outbox status` and `outbox doctor`.
    report   text    not null default '{}'
) strict, without rowid;

-- The leader of each destination. epoch grows with every claim and never otherwise; every settle is
-- guarded by owner and epoch.
create table outbox_lease (
    destination text    not null primary key
                references outbox_destination (name) on delete cascade,
    owner       text,
    epoch       integer not null default 0,
    -- When the owner last changed.
    changed_at  integer
) strict, without rowid;

-- The last visit of each relay that serves many stores. It sends no heartbeat to an idle store.
create table outbox_visit (
    instance   text    not null primary key,
    visited_at integer not null,
    -- Microseconds.
    valid_for  integer not null
) strict, without rowid;

-- The alerts that have fired and are not resolved, so that another relay can resolve them.
-- outbox-core/src/health/alert.rs defines the id and the JSON.
create table outbox_open_alert (
    id    integer not null primary key,
    alert text    not null
) strict;
