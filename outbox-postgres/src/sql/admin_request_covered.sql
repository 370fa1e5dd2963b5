-- Caller: request, of messages by id that are sent again. Locks: none. Index: message_pkey,
-- kept_pkey, delivery_pkey.
-- $1 destination, $2 seqs. Returns those that its routes cover, or that have a delivery record.
select m.seq
  from (select seq, topic from {schema}.message where seq = any ($2::bigint[])
        union
        select seq, topic from {schema}.kept where seq = any ($2::bigint[])) m
 where exists (select from {schema}.route r
                where r.destination = $1 and m.seq >= r.from_seq
                  and (r.to_seq is null or m.seq <= r.to_seq) and m.topic like r.like_pattern)
    or exists (select from {schema}.delivery d where d.destination = $1 and d.seq = m.seq)
