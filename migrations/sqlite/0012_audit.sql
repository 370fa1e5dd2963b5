-- The cause and the patch of a repair, in the audit log.
alter table outbox_audit add column detail text;

-- The last visit of each relay that serves many stores. It sends no heartbeat to an idle store.
create table outbox_visit (
    instance   text    not null primary key,
    visited_at integer not null,
    -- Microseconds.
    valid_for  integer not null
) strict, without rowid;

-- A visit finds these records without reading the others.
create index outbox_delivery_state on outbox_delivery (destination, state, topic, key, blocks_key)
    where state = 'retrying' or state = 'parked' or state = 'dead';
