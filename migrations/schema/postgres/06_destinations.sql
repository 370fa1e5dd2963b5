-- Destinations, their routes, and messages that no route covers.

-- One row for each destination. config is the destination as declared (JSON); paused and
-- control_version are changed by operators. id is the order of creation: the first destination
-- counts what no route covers.
create table {schema}.destination (
    name            text        collate "C" not null constraint destination_pkey primary key,
    id              integer     not null generated always as identity
                                constraint destination_id_key unique,
    config          jsonb       not null,
    paused          boolean     not null default false,
    control_version bigint      not null default 0,
    created_at      timestamptz not null default now(),
    -- Previous names. A relay that is still configured with one must not declare it again.
    former          text[]      collate "C" not null default '{}',
    -- The id and the address of the broker log, if the broker is a local directory.
    log             uuid,
    log_address     text,
    -- The result of the last scheduled reconciliation.
    reconciled      jsonb,
    -- The name by which brokers fence relays and drop duplicates. A rename does not change it.
    publisher       text        collate "C" not null
);

-- config must have the form that the library writes (outbox-core/src/delivery/destination.rs), because
-- relays stop at any other. jsonb shows each value in one form, with the same spaces and order of
-- keys, so its text can be compared. Literals with a backslash are E strings: a script may be
-- parsed with standard_conforming_strings off.
alter table {schema}.destination add constraint destination_config_readable check ((
    jsonb_typeof(config -> 'name') = 'string' and config ->> 'name' = name
    and (config -> 'patterns')::text ~ E'^\\[("[A-Za-z0-9._*-]{1,249}"(, )?)*\\]$'
    and jsonb_typeof(config -> 'broker') = 'string'
    and config ->> 'order' in ('key', 'none')
    and config ->> 'on_dead' in ('block_key', 'skip')
    and (config -> 'start')::text
        ~ E'^("beginning"|"end"|{"at": "\\d{4}-\\d\\d-\\d\\dT([01]\\d|2[0-3]):\\d\\d:\\d\\d(\\.\\d{1,9})?Z"})$'
    and isfinite((config #>> '{start,at}')::timestamptz) is not false
    and jsonb_typeof(config -> 'paused') = 'boolean'
    and (config #> '{retry,initial}')::text ~ E'^{"secs": \\d{1,12}, "nanos": \\d{1,9}}$'
    and (config #> '{retry,max}')::text ~ E'^{"secs": \\d{1,12}, "nanos": \\d{1,9}}$'
    and (config #> '{retry,max_age}')::text ~ E'^(null|{"secs": \\d{1,12}, "nanos": \\d{1,9}})$'
    and (config #> '{retry,multiplier}')::text ~ E'^-?\\d{1,250}(\\.\\d+)?$'
    and (config #> '{retry,jitter}')::text ~ E'^-?\\d{1,250}(\\.\\d+)?$'
    and (config #> '{retry,max_attempts}')::text ~ E'^(null|\\d+)$'
    and config #> '{retry,max_attempts}' <= '4294967295'
) is true);

-- NOT VALID: destinations of older releases are not checked.
alter table {schema}.destination add constraint destination_name_plain
    check (name ~ '^[a-z0-9_-]{1,63}$') not valid;

-- Which topics a destination covers, and for which range of seqs (both ends included; an open end
-- is NULL). A change of patterns closes the old routes at the last seq and opens new ones.
create table {schema}.route (
    id           bigint not null generated always as identity constraint route_pkey primary key,
    destination  text   collate "C" not null
                 references {schema}.destination (name) on update cascade on delete cascade,
    pattern      text   collate "C" not null,
    like_pattern text   collate "C" not null,
    from_seq     bigint not null,
    to_seq       bigint,
    constraint route_pattern_plain check (pattern !~ '[^A-Za-z0-9._*-]'),
    constraint route_like_pattern_of_pattern
        check (like_pattern = replace(replace(pattern, '_', E'\\_'), '*', '%'))
);
create index route_destination_idx on {schema}.route (destination, from_seq);

-- The last epoch of each former destination name, which brokers remember too. A destination that
-- reuses the name continues after it. Otherwise its relays would be fenced once for each earlier
-- leader.
create table {schema}.removed (
    name  text collate "C" not null constraint removed_pkey primary key,
    epoch bigint not null
);

-- Messages that no route covered: a mistyped topic is a lost message.
create table {schema}.unrouted (
    topic text   collate "C" not null constraint unrouted_pkey primary key,
    count bigint not null,
    first bigint not null,
    last  bigint not null
);

-- Locks for work that must not run concurrently. A declaration locks its row, and maintenance the
-- table. The rows never change.
create table {schema}.turn (
    name text collate "C" not null constraint turn_pkey primary key
);
insert into {schema}.turn (name) values ('maintenance'), ('declare');
