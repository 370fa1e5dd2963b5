-- Caller: Fleet::uncovered. Locks: none. Index: message_pkey over the range.
-- $1 destination, $2 a pattern for LIKE, $3 the first seq.
select count(*), min(m.seq), min(m.created_at)
  from {schema}.message m
 where m.seq >= $3 and m.topic like $2
   and not exists (select from {schema}.route r
                    where r.destination = $1 and m.seq >= r.from_seq
                      and (r.to_seq is null or m.seq <= r.to_seq) and m.topic like r.like_pattern)
