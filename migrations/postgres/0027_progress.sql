-- Reading one destination's progress, as every settle does, no longer reads that of all the others.
-- The view returns the same rows as before.

create or replace view {schema}.progress as
    select d.name as destination, p.id, p.incarnation, p.epoch, p.cursor, p.high_water, p.settled_at,
           p.snapshot, p.gaps, p.gaps_since, p.look, p.look_through
      from {schema}.destination d
     cross join lateral (
           select * from (
               (select * from {schema}.progress_0 a where a.destination = d.name
                 order by a.id desc limit 1)
               union all
               (select * from {schema}.progress_1 b where b.destination = d.name
                 order by b.id desc limit 1)) both_tables
            order by id desc limit 1) p;

create or replace function {schema}.schema_version() returns bigint
language sql immutable
set search_path = pg_catalog, pg_temp
as $$
    select 27::bigint
$$;
