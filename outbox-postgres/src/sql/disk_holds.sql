-- Caller: disk. Locks: none. Index: message_pkey and kept_pkey, one row for each destination and
-- cause.
-- What keeps messages from being deleted: a destination, the cause, and the age of the oldest
-- message.
select h.name, h.cause, extract(epoch from clock_timestamp() - m.created_at)::float8
  from (select d.name, c.cause, c.from_seq
          from {schema}.destination d
          left join {schema}.progress p on p.destination = d.name
         cross join lateral (values
               (case when d.paused then 'paused' else 'unread' end, coalesce(p.cursor, 0) + 1),
               ('gap', lower(p.gaps)),
               ('key', (select min(k.from_seq) from {schema}.parked_key k where k.destination = d.name))
               ) c (cause, from_seq)
         where c.from_seq is not null
        union all
        select '', 'none', 0 where not exists (select from {schema}.destination)) h
 cross join lateral (
       (select seq, created_at from {schema}.message where seq >= h.from_seq order by seq limit 1)
       union all
       (select seq, created_at from {schema}.kept where seq >= h.from_seq and h.cause = 'key' order by seq limit 1)
       order by seq limit 1) m
 where isfinite(m.created_at)
