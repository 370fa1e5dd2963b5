-- Caller: Session::parked_rows. Locks: none. Index: delivery_key_idx.
-- The first $4 parked rows of each key ($2 topics, $3 keys), key by key.
select d.seq, d.attempts, d.redelivery
  from unnest($2::text[], $3::text[]) with ordinality k(topic, key, n)
 cross join lateral (
       select d.seq, d.attempts, d.redelivery
         from {schema}.delivery d
        where d.destination = $1 and d.topic = k.topic and d.key = k.key and d.state = 'parked'
        order by d.topic, d.key, d.seq limit $4) d
 order by k.n, d.seq
