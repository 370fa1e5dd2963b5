-- What capture triggers call, and which tables should have one (docs/guides/capture.md).

-- Names outlive a table, its trigger and its function, so that their loss is noticed.
create table {schema}.capture (
    table_schema  text collate "C" not null,
    table_name    text collate "C" not null,
    function_name text collate "C" not null,
    constraint capture_pkey primary key (table_schema, table_name)
);

-- Identifies this database in derived ids. A standby has the same value. A clone of a template, a
-- restored dump and a database that was created again under its name have others. The value is
-- constant in a session, so IMMUTABLE is safe, and keeps the control file from being read for each row.
create function {schema}.store_identity() returns text
language sql immutable security definer
set search_path = pg_catalog, pg_temp
as $$
    select s.system_identifier || '/' || d.oid
      from pg_control_system() s, pg_database d where d.datname = current_database()
$$;

-- Enqueues the message of a captured row. If `problem` is set or the message exceeds a limit, it
-- enqueues what is valid of it for the relay to dead-letter, and returns false.
create function {schema}.capture_row(
    source text, problem text, spare_topic text, topic text, payload bytea, content_type text,
    key text, headers jsonb, deliver_after timestamptz, id uuid
) returns boolean
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
as $$
begin
    payload := coalesce(payload, '');
    problem := coalesce(problem, {schema}.message_problem(topic, key, payload, content_type, headers,
                                                          deliver_after, null));
    if problem is null then
        perform {schema}.enqueue_bytes(topic, payload, content_type, key, headers, deliver_after,
                                       null, id);
        return true;
    end if;
    if {schema}.message_problem(topic, null, '', null, null, null, null) is not null then
        topic := spare_topic;
    end if;
    if octet_length(key) > 512 then
        key := left(key, 128);
    end if;
    if octet_length(content_type) > 127 then
        content_type := 'application/octet-stream';
    end if;
    -- The server's errors end with the value that they are about, which may be a secret.
    problem := concat(left(source, 100), ': ', left(split_part(problem, ': "', 1), 120),
        case when octet_length(payload) > 1048576 then '. Only the payload''s first MiB is kept' end);
    select coalesce(jsonb_object_agg(h.name, h.value), '{}')
           || jsonb_build_object('outbox-capture-error', problem)
      into headers
      from (select e.name, e.value, count(*) over smallest as place, sum(e.bytes) over smallest as bytes
              from (select j.key as name, j.value, octet_length(j.key) + octet_length(j.value) as bytes
                      from jsonb_each_text(headers) j
                     where j.key collate "C" ~ '^[!-~]+$' and j.value is not null) e
            window smallest as (order by e.bytes, e.name)) h
     where h.place < 64 and h.bytes <= 15000;
    -- Relays that do not know the header take the message for expired, and do not send it.
    perform {schema}.enqueue_bytes(topic, substring(payload for 1048576), content_type, key, headers,
                                   null, timestamptz '1970-01-01 00:00:01+00', id);
    return false;
end
$$;

-- The tables that have a capture trigger of this outbox, or should have one. A trigger without a
-- record counts too, and so does a function without a trigger, whose name shows its table.
create function {schema}.captures()
returns table (table_schema text, table_name text, function_name text, table_oid oid,
               function_oid oid, moved_to text, leftovers oid[], is_recorded boolean)
language sql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
    with ours as materialized (
        select p.oid, format('%I.%I', n.nspname, p.proname) collate "C" as name, n.nspname,
               substr(p.proname, 16)::name as named_for, p.pronamespace,
               starts_with(p.prosrc, E'\n-- outbox capture, format 1\n') as is_first_format,
               t.tgrelid, cn.nspname as on_schema, c.relname as on_name
          from pg_proc p
          join pg_namespace n on n.oid = p.pronamespace
          left join pg_depend d on d.refclassid = 'pg_proc'::regclass and d.refobjid = p.oid
                               and d.classid = 'pg_trigger'::regclass
          left join pg_trigger t on t.oid = d.objid
          left join pg_class c on c.oid = t.tgrelid
          left join pg_namespace cn on cn.oid = c.relnamespace
         where p.proname like 'outbox_capture%' and n.nspname !~ '^pg_temp_'
           and starts_with(p.prosrc, E'\n-- outbox capture, format ')
           and strpos(p.prosrc, '{schema_in_text}.enqueue_bytes(')
               + strpos(p.prosrc, '{schema_in_text}.capture_row(') > 0
           and coalesce(t.tgparentid, 0) = 0),
    wanted (table_schema, table_name, function_name) as (
        select r.table_schema, r.table_name, r.function_name from {schema}.capture r
        union
        select f.on_schema::text, f.on_name::text, f.name from ours f where f.tgrelid is not null
        union
        select f.nspname::text,
               coalesce(c.relname::text, regexp_replace(f.named_for, '_[2-9]$', '')), f.name
          from ours f
          left join pg_class c on c.relname = f.named_for and c.relnamespace = f.pronamespace
         where not exists (select from {schema}.capture r where r.function_name = f.name)
           and (f.tgrelid is null or f.is_first_format and c.relkind in ('r', 'p')))
    select w.table_schema, w.table_name, coalesce(min(own.name), min(w.function_name)), c.oid,
           min(own.oid::int8)::oid,
           min(quote_ident(f.on_schema) || '.' || quote_ident(f.on_name)),
           coalesce(array_agg(f.oid) filter (where f.oid is not null and f.tgrelid is null), '{}'),
           coalesce(bool_or(r.function_name = own.name), false)
      from wanted w
      left join pg_namespace n on n.nspname = w.table_schema::name
      left join pg_class c on c.relname = w.table_name::name and c.relnamespace = n.oid
      left join ours own on own.tgrelid = c.oid
      left join ours f on f.name = w.function_name
      left join {schema}.capture r on (r.table_schema, r.table_name) = (w.table_schema, w.table_name)
     group by w.table_schema, w.table_name, c.oid
$$;

-- Records a table if it has a capture trigger, and deletes its record if it has none. A record of
-- that trigger under the table's former name is deleted, unless another table has that name now.
create function {schema}.record_capture(of_schema text, of_table text) returns void
language plpgsql volatile security definer
set search_path = pg_catalog, pg_temp
set row_security = off
as $$
declare
    seen record;
begin
    select * into seen from {schema}.captures() c
     where (c.table_schema, c.table_name) = (of_schema, of_table);
    if exists (select from pg_class c
                where c.oid = seen.table_oid and not pg_has_role(session_user, c.relowner, 'member'))
    then
        raise exception using errcode = '42501',
            message = format('only the owner of table %I.%I can change its capture', of_schema, of_table);
    end if;
    delete from {schema}.capture r where (r.table_schema, r.table_name) = (of_schema, of_table);
    if seen.function_oid is not null then
        delete from {schema}.capture r using {schema}.captures() c
         where (c.table_schema, c.table_name) = (r.table_schema, r.table_name)
           and c.table_oid is null and r.function_name = seen.function_name;
        insert into {schema}.capture values (of_schema, of_table, seen.function_name);
    end if;
end
$$;
