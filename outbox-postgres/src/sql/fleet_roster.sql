-- Caller: Fleet::roster. Locks: none. Index: none, a handful of rows.
select clock_timestamp(),
       (select date_part('epoch', retention) from {schema}.keeping),
       array(select name from {schema}.removed),
       (select coalesce(json_agg(json_build_array(d.config::text, d.control_version, coalesce(l.epoch, 0),
                                                  l.owner is not null) order by d.name), '[]')
          from {schema}.destination d left join {schema}.lease l on l.destination = d.name),
       (select coalesce(json_agg(json_build_array(instance, config, (date_part('epoch', beat_at) * 1e6)::int8,
                                                  lease_ttl) order by instance), '[]')
          from {schema}.relay_configs())
