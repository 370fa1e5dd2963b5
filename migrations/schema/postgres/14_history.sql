-- The history that the dashboard shows (docs/operations/dashboard.md).

-- Rates and backlogs, one sample a minute. operations/src/history.rs defines the JSON.
create table {schema}.sample (
    minute  timestamptz not null constraint sample_pkey primary key,
    figures jsonb       not null
);

-- Stores the first sample of a minute, and deletes those that are more than 72 hours old. Samples
-- from the future are ignored, so the table has at most about 4,320 rows.
create function {schema}.add_sample(taken_at timestamptz, figures jsonb) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    if octet_length(figures::text) > 262144 then
        perform {schema}.refuse('a sample is larger than 256 KiB, the limit');
    end if;
    if taken_at < now() + interval '1 hour' then
        insert into {schema}.sample (minute, figures)
        values (date_trunc('minute', taken_at), add_sample.figures)
        on conflict on constraint sample_pkey do nothing;
    end if;
    delete from {schema}.sample s where s.minute < now() - interval '72 hours';
end
$$;
