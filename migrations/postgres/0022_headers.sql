
-- Returns the first problem with these headers, or NULL. Names that the relay writes itself
-- (ce_id, content-type, …) are accepted: the relay publishes its own values in their place.
create or replace function {schema}.headers_problem(headers jsonb) returns text
language plpgsql immutable parallel safe
set search_path = pg_catalog, pg_temp
as $$
declare
    entry record;
    entries int := 0;
    bytes int := 0;
begin
    if headers is null then
        return null;
    end if;
    if jsonb_typeof(headers) <> 'object' then
        return format('headers is a JSON %s: give an object of names and texts', jsonb_typeof(headers));
    end if;
    for entry in select h.key as name, h.value as value from jsonb_each(headers) h loop
        entries := entries + 1;
        if entry.name collate "C" !~ '^[!-~]+$' then
            return format('header name %s must be printable ASCII without spaces, and not empty',
                          to_json(entry.name));
        end if;
        if jsonb_typeof(entry.value) <> 'string' then
            return format('header %s is a JSON %s: give a text', to_json(entry.name),
                          jsonb_typeof(entry.value));
        end if;
        bytes := bytes + octet_length(entry.name) + octet_length(entry.value #>> '{}');
    end loop;
    if entries > 64 then
        return format('headers: %s of them, the limit is 64', entries);
    end if;
    if bytes > 16384 then
        return format('headers is %s bytes long, the limit is 16384', bytes);
    end if;
    return null;
end
$$;
