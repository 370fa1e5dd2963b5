
-- What needs the functions of version 29.
do $$
begin
    perform {schema}.note_partitions();
    perform {schema}.define_message_status();
    perform {schema}.grant_if(r, 'select on {schema_in_text}.message_status')
       from unnest(array['outbox_operator', 'outbox_reader', 'outbox_relay']) r;
    perform {schema}.own_all();
end
$$;

-- The index by which old ids are pruned. Consumers wait while it is built, so an inbox that is large
-- or locked does not get it here. `outbox doctor` prints the statement that builds it concurrently.
do $$
begin
    if to_regclass('{schema_in_text}.inbox_accepted_idx') is null
       and pg_relation_size('{schema_in_text}.inbox') <= 8388608
    then
        create index inbox_accepted_idx on {schema}.inbox (consumer, accepted_at);
    end if;
exception when lock_not_available then
    null;
end
$$;
