-- How an idle relay learns of a commit without any help from the writer (outbox-postgres/README.md).

-- Returns true as soon as a message after p_after may be visible, and false after 0.8 s without one.
-- It checks every p_step seconds, and holds no lock on a table in between.
--
-- Its statement holds a snapshot, which keeps the server from removing the rows that later
-- transactions have replaced. So it also returns false as soon as 16 of those have ended.
--
-- It ends before the server would log it as slow, or end its transaction. It returns null at once if
-- that leaves less than 40 ms, or if the caller may not sleep.
create function {schema}.long_poll(p_after bigint, p_step float8) returns boolean
language plpgsql volatile
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_custom_plan
set lock_timeout = '10ms'
as $$
declare
    slow constant interval := least(
        nullif(current_setting('log_min_duration_statement'), '-1')::interval,
        nullif(current_setting('log_min_duration_sample'), '-1')::interval,
        nullif(nullif(current_setting('auto_explain.log_min_duration', true), '-1'), '')::interval,
        nullif(current_setting('transaction_timeout', true), '0')::interval);
    duration constant interval := least(interval '0.8 seconds', slow * 0.8 - interval '20 milliseconds');
    deadline constant timestamptz := clock_timestamp() + duration;
    stale_at constant numeric := pg_snapshot_xmax(pg_current_snapshot())::text::numeric + 16;
    checked text;
    taken bigint;
    slept boolean;
begin
    if duration < interval '40 milliseconds' or not has_function_privilege('pg_sleep(float8)', 'execute') then
        return null;
    end if;
    loop
        checked := pg_current_snapshot()::text;
        begin
            select s.last_value into taken from {schema}.message_seq s;
            if taken > p_after then
                if exists (select from {schema}.message m where m.seq > p_after and m.seq <= taken) then
                    return true;
                end if;
            end if;
            -- Only a rollback releases the locks. DDL would queue behind them, and writers behind the DDL.
            raise no_data_found;
        exception
            when no_data_found then null;
            when lock_not_available then return true;
        end;
        if pg_snapshot_xmax(checked::pg_snapshot)::text::numeric >= stale_at then
            return false;
        end if;
        -- The snapshot changes whenever a transaction that has written ends.
        loop
            if clock_timestamp() >= deadline then
                return false;
            end if;
            -- PERFORM would start the executor for each step.
            slept := pg_sleep(p_step) is not null;
            exit when pg_current_snapshot()::text <> checked;
        end loop;
    end loop;
end
$$;
