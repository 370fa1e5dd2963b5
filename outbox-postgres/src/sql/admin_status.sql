-- Caller: status. Locks: none. Index: primary keys; delivery is counted whole, and small.
-- What waits in the log is counted by backlog.sql.
select d.name, d.config ->> 'broker', d.paused, l.owner, coalesce(l.epoch, 0), coalesce(p.cursor, 0),
       coalesce((select array_agg(r.pattern order by r.id) from {schema}.route r
                  where r.destination = d.name and r.to_seq is null), '{}'),
       (select count(*) from unnest(p.gaps)),
       (select count(*) from {schema}.parked_key k where k.destination = d.name),
       (select count(*) from (
               select b.topic, b.key from {schema}.delivery b
                where b.destination = d.name and b.key is not null
                  and (b.state in ('retrying', 'parked') or (b.state = 'dead' and b.blocks_key))
               union
               select k.topic, k.key from {schema}.parked_key k where k.destination = d.name) blocked),
       e.retrying, e.parked, e.scheduled, e.dead, e.expired, d.reconciled
  from {schema}.destination d
  left join {schema}.lease l on l.destination = d.name
  left join {schema}.progress p on p.destination = d.name
 cross join lateral (
       select count(*) filter (where state = 'retrying') as retrying,
              count(*) filter (where state = 'parked') as parked,
              count(*) filter (where state = 'scheduled') as scheduled,
              count(*) filter (where state = 'dead') as dead,
              count(*) filter (where state = 'expired') as expired
         from {schema}.delivery where destination = d.name) e
 order by d.name
