-- Caller: a visit, after a leader or an operator has changed something. Locks: none. Index: primary
-- keys.
-- The columns: name, cursor, high water, whether a leader has work at or below the cursor, when the
-- next message is due, whether messages are retrying or parked, dead messages.
-- The message at the cursor is newer than the cursor if the sequence went back and has returned to
-- it. The rule is that of skipped_among().
select d.name, p.cursor, p.high_water,
       p.cursor is null or not isempty(p.gaps)
       or exists (select from {schema}.message m
                   where m.seq = p.cursor and m.created_at > p.settled_at and m.created_at <= clock_timestamp()
                     and pg_visible_in_snapshot(m.xid, p.snapshot) is not true)
       or exists (select from {schema}.request r where r.destination = d.name and r.applied_at is null)
       or exists (select from (select w.topic, w.key, w.state = 'parked' as waits,
                                      w.state in ('retrying', 'dead') and w.blocks_key as blocks
                                 from {schema}.delivery w where w.destination = d.name and w.key is not null
                                union all
                               select k.topic, k.key, true, false
                                 from {schema}.parked_key k where k.destination = d.name) k
                   group by k.topic, k.key
                  having bool_or(k.waits) and not (bool_or(k.blocks) and d.config ->> 'order' = 'key')),
       date_part('epoch', e.due),
       e.waiting > 0 or exists (select from {schema}.parked_key k where k.destination = d.name),
       e.dead
  from {schema}.destination d
  left join {schema}.progress p on p.destination = d.name
 cross join lateral (
       select min(next_attempt) as due, count(*) filter (where state in ('retrying', 'parked')) as waiting,
              count(*) filter (where state = 'dead') as dead
         from {schema}.delivery where destination = d.name) e
