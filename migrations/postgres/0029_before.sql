-- The tables, columns and indexes of version 29. migrations/schema/postgres describes them. Writers
-- and consumers use none of these tables. They are locked in the order in which a settle locks them.

alter table {schema}.request add column unsent_only boolean not null default false;
create index request_applied_idx on {schema}.request (applied_at) where applied_at is not null;

alter table {schema}.keeping add column swept_seq bigint not null default 0;

create index delivery_state_idx on {schema}.delivery (state, destination, seq);
create index progress_history_settled_idx on {schema}.progress_history (settled_at);
create index audit_at_idx on {schema}.audit (at);

create table {schema}.open_alert (
    id    bigint not null constraint open_alert_pkey primary key,
    alert text   not null constraint open_alert_size check (octet_length(alert) <= 65535)
);

create table {schema}.unread_partition (
    lo            bigint not null constraint unread_partition_pkey primary key,
    hi            bigint not null,
    name          text   collate "C" not null,
    missing_since timestamptz
);
