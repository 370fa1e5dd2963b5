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
    report     text,
    source     text,
    warnings   text,
    reports    bigint      not null default 0,
    sequence   bigint,
    rewound_at timestamptz,
    applied    float8,
    applied_per_second float8,
    swept_to   uuid,
    constraint inbox_run_pkey primary key (consumer, run)
) with (fillfactor = 50);

create table if not exists {schema}.inbox_suspect (
    consumer      text        collate "C" not null,
    message_id    uuid        not null,
    suspect_limit integer     not null,
    suspected_at  timestamptz not null default clock_timestamp(),
    constraint inbox_suspect_pkey primary key (consumer, message_id)
);

create table if not exists {schema}.inbox_failure (
    consumer   text        collate "C" not null,
    message_id uuid        not null,
    event_type text,
    trace      text,
    error_hash integer     not null,
    failed_at  timestamptz not null,
    constraint inbox_failure_pkey primary key (consumer, message_id)
);

create table if not exists {schema}.inbox_pause (
    consumer  text        collate "C" not null constraint inbox_pause_pkey primary key,
    paused_at timestamptz not null default clock_timestamp()
);

create table if not exists {schema}.inbox_topic (
    consumer text        collate "C" not null,
    topic    text        collate "C" not null,
    seen_at  timestamptz not null,
    constraint inbox_topic_pkey primary key (consumer, topic)
);

create table {schema}.landmark (
    consumer text collate "C" not null constraint landmark_pkey primary key,
    state    text not null
);
