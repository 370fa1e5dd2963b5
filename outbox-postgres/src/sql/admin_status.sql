-- Caller: status. Locks: none. Index: primary keys.
-- Everything about each destination but its counts, which are those of the census.
select d.name, d.config ->> 'broker', d.paused, coalesce(l.epoch, 0), coalesce(p.cursor, 0),
       coalesce((select array_agg(r.pattern order by r.id) from {schema}.route r
                  where r.destination = d.name and r.to_seq is null), '{}'),
       (select count(*) from unnest(p.gaps)), d.reconciled
  from {schema}.destination d
  left join {schema}.lease l on l.destination = d.name
  left join {schema}.progress p on p.destination = d.name
 order by d.name
