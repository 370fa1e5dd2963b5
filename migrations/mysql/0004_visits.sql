
-- The last visit of each relay that serves many stores. It sends no heartbeat to an idle store.
create table if not exists outbox_visit (
    instance   varbinary(255) not null primary key,
    visited_at datetime(6)    not null,
    -- Microseconds.
    valid_for  bigint         not null
) engine = InnoDB row_format = dynamic;
