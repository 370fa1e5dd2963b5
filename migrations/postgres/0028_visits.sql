
-- The last visit of each relay that serves many stores. Such a relay sends no heartbeats to an idle
-- store. Unlogged, and left alone by autovacuum, for the same reasons as the table relay.
create unlogged table {schema}.visitor (
    instance      text        collate "C" not null constraint visitor_pkey primary key,
    visited_at    timestamptz not null,
    valid_seconds float8      not null
) with (fillfactor = 50, autovacuum_analyze_threshold = 2000000000, autovacuum_vacuum_threshold = 3600);

do $$
begin
    perform {schema}.grant_if(r, 'select on {schema_in_text}.visitor')
       from unnest(array['outbox_operator', 'outbox_reader']) r;
    perform {schema}.grant_if('outbox_relay', 'select, insert, update, delete on {schema_in_text}.visitor');
end
$$;
