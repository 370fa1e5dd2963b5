-- Caller: removal. Locks: none. Index: message_pkey over the backlog; delivery_pkey.
-- $1 destination. Counts its messages after the cursor, and its waiting or dead delivery records.
select (select count(*) from {schema}.message m
         where m.seq > coalesce((select p.cursor from {schema}.progress p where p.destination = $1), 0)
           and exists (select from {schema}.route r
                        where r.destination = $1 and m.seq >= r.from_seq
                          and (r.to_seq is null or m.seq <= r.to_seq) and m.topic like r.like_pattern)),
       count(*) filter (where d.state in ('retrying', 'parked', 'scheduled')),
       count(*) filter (where d.state = 'dead')
  from {schema}.delivery d
 where d.destination = $1
