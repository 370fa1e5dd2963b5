-- Caller: message, messages. Locks: none. Index: primary keys and route_destination_idx.
-- $1 seqs, $2 their topics, $3 their keys. The state comes from the delivery record, else from a
-- marker, else from the cursor and the gaps. No marker covers a message with a due time.
with progress as materialized (select * from {schema}.progress)
select n.seq, d.name,
       case when e.state is not null then e.state
            when k.from_seq is not null
                 and not exists (select from {schema}.message m where m.seq = n.seq and m.deliver_after is not null
                                 union all
                                 select from {schema}.kept m where m.seq = n.seq and m.deliver_after is not null)
            then 'parked_from'
            when not exists (select from {schema}.route r
                              where r.destination = d.name and n.seq >= r.from_seq
                                and (r.to_seq is null or n.seq <= r.to_seq) and n.topic like r.like_pattern)
            then 'unrouted'
            when n.seq <= coalesce(p.cursor, 0)
                 and (not coalesce(p.gaps @> n.seq, false)
                      or pg_visible_in_snapshot((select m.xid from {schema}.message m where m.seq = n.seq), p.snapshot))
            then 'sent'
            else 'pending' end
  from unnest($1::bigint[], $2::text[], $3::text[]) n(seq, topic, key)
 cross join {schema}.destination d
  left join progress p on p.destination = d.name
  left join lateral (select state from {schema}.delivery where destination = d.name and seq = n.seq limit 1) e on true
  left join {schema}.parked_key k
         on k.destination = d.name and k.topic = n.topic and k.key = n.key and k.from_seq <= n.seq
 order by d.name
