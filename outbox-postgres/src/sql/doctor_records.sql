-- Caller: doctor. Locks: none. Index: delivery_pkey, message_pkey, kept_pkey,
-- route_destination_idx.
-- What was deleted by hand, one example of each: the message of a delivery record; the route of a
-- destination's topic; a destination whose progress is left; the only row of a table.
-- $1 how many of each destination's first and last records are checked.
select (select min(d.name) from {schema}.destination d
         cross join lateral (
               (select seq, state from {schema}.delivery where destination = d.name order by seq limit $1)
               union
               (select seq, state from {schema}.delivery where destination = d.name order by seq desc limit $1)) e
         where e.state not in ('discarded', 'expired')
           and not exists (select from {schema}.message m where m.seq = e.seq offset 0)
           and not exists (select from {schema}.kept k where k.seq = e.seq offset 0)),
       (select min(d.name) from {schema}.destination d, jsonb_array_elements_text(d.config -> 'patterns') t (pattern)
         where not exists (select from {schema}.route r
                            where r.destination = d.name and r.pattern = t.pattern and r.to_seq is null)),
       (select min(p.destination)
          from (select destination from {schema}.progress_0
                union select destination from {schema}.progress_1) p
         where not exists (select from {schema}.destination d where d.name = p.destination or p.destination = any (d.former))),
       case when not exists (select from {schema}.rotation) then 'rotation'
            when not exists (select from {schema}.keeping) then 'keeping' end
