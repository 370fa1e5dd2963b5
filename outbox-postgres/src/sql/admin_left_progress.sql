-- Caller: declare. Locks: none. Index: progress_0_pkey and progress_1_pkey.
-- $1 destination. If its row was deleted by hand, its progress is left: the seq before the lowest
-- unread one. A change of broker records the cursor.
select least(p.cursor, lower(p.gaps) - 1,
             (select min(k.from_seq) - 1 from {schema}.parked_key k where k.destination = $1)),
       p.cursor
  from ((select id, cursor, gaps from {schema}.progress_0 where destination = $1 order by id desc limit 1)
        union all
        (select id, cursor, gaps from {schema}.progress_1 where destination = $1 order by id desc limit 1)) p
 order by p.id desc limit 1
