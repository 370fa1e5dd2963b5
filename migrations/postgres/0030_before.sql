-- A relay sets this sequence to force a flush of the WAL. Its value means nothing.
create sequence if not exists {schema}.flush_request;

create table if not exists {schema}.inbox_run (
    consumer   text        collate "C" not null,
    run        uuid        not null,
    instance   text        collate "C" not null,
    started_at timestamptz not null,
    seen_at    timestamptz not null,
    silent_at  timestamptz not null,
    stopped    boolean     not null,
    crashed_at timestamptz,
    constraint inbox_run_pkey primary key (consumer, run)
) with (fillfactor = 50);

create table if not exists {schema}.inbox_suspect (
    consumer      text        collate "C" not null,
    message_id    uuid        not null,
    suspect_limit integer     not null,
    suspected_at  timestamptz not null default clock_timestamp(),
    constraint inbox_suspect_pkey primary key (consumer, message_id)
);
