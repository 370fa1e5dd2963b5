-- Caller: scan. Locks: none. Index: message_pkey, kept_pkey and delivery_pkey, each from its end.
-- $1 and $2 the range of seqs, $3 most messages to examine, $4 most matches to return. The filters
-- are NULL when unused: $5 state, $6 its destination, $7 id, $8 topic pattern, $9 excluded topic
-- patterns, $10 key, $11 since, $12 until, $13 bytes that occur in the first $14 of the payload.
select count(*), min(m.seq),
       (array_agg(m.seq order by m.seq desc) filter (
            where m.in_state
              and ($7::uuid is null or m.id = $7)
              and ($8::text is null or m.topic like $8)
              and m.topic not like all ($9::text[])
              and ($10::text is null or m.key = $10)
              and ($11::timestamptz is null or m.created_at >= $11)
              and ($12::timestamptz is null or m.created_at < $12)
              and ($13::bytea is null or position($13 in substring(m.payload from 1 for $14::int4)) > 0)
       ))[1:$4::int4]
  from ((select seq, id, topic, key, created_at, payload, true as in_state from {schema}.message
          where $5::text is null and seq between $1 and $2 order by seq desc limit $3)
        union all
        (select seq, id, topic, key, created_at, payload, true from {schema}.kept
          where $5::text is null and seq between $1 and $2 order by seq desc limit $3)
        union all
        (select r.seq, l.id, l.topic, l.key, l.created_at, l.payload, r.in_state and l.id is not null
           from (select v.seq, bool_or(v.state = $5) as in_state
                   from {schema}.destination d
                  cross join lateral (
                        select seq, state from {schema}.delivery
                         where destination = d.name and seq between $1 and $2
                         order by seq desc limit $3) v
                  where $5::text is not null and ($6::text is null or d.name = $6)
                  group by v.seq order by v.seq desc limit $3) r
           left join lateral (
                select seq, id, topic, key, created_at, payload from {schema}.message where r.in_state and seq = r.seq
                 union all
                select seq, id, topic, key, created_at, payload from {schema}.kept where r.in_state and seq = r.seq
                 limit 1) l on true)
        order by seq desc limit $3) m
