-- Caller: committed. Locks: none. Index: message_pkey, kept_pkey and delivery_pkey over the range;
-- the newest rows of progress and its history.
-- $1 destination, $2 and $3 the range of seqs, both ends included, $4 limit, $5 a time: messages
-- that were sent after it are marked.
-- A message is unsent if its resend is queued, its delivery record is waiting, or it follows a
-- marker. For the others the cursor and the stored snapshots decide, and those of an earlier
-- progress row show what was sent by $5. An erased message counts as discarded even if it was sent,
-- because it cannot be resent. The routes are read once: an index lookup for each message would
-- take as long as all the rest.
with routes as materialized (
    select from_seq, to_seq, like_pattern from {schema}.route where destination = $1),
earlier as (
    select * from (
        (select id, cursor, snapshot, gaps, look, look_through from {schema}.progress_0
          where destination = $1 and settled_at <= $5 order by id desc limit 1)
        union all
        (select id, cursor, snapshot, gaps, look, look_through from {schema}.progress_1
          where destination = $1 and settled_at <= $5 order by id desc limit 1)
        union all
        (select id, cursor, snapshot, gaps, look, look_through from {schema}.progress_history
          where destination = $1 and settled_at <= $5 order by id desc limit 1)) all_tables
     order by id desc limit 1)
select m.seq, m.id, m.topic, m.created_at,
       case when m.seq in (select unnest(q.seqs) from {schema}.request q
                            where q.destination = $1 and q.action = 'resend' and q.applied_at is null)
            then 'waiting'
            when d.state in ('dead', 'expired', 'discarded') then d.state
            when d.state is not null then 'waiting'
            when not exists (select from routes r
                              where m.seq >= r.from_seq and (r.to_seq is null or m.seq <= r.to_seq)
                                and m.topic like r.like_pattern)
            then 'elsewhere'
            when m.content_type = 'application/x-outbox-erased' and m.expires_at = 'epoch' then 'discarded'
            when k.from_seq is not null or (m.seq <= p.cursor) is not true
                 or (p.gaps @> m.seq and pg_visible_in_snapshot(m.xid, p.snapshot) is not true
                     and (m.seq <= p.look_through and pg_visible_in_snapshot(m.xid, p.look)) is not true)
            then 'waiting'
            when m.seq <= e.cursor
                 and (not e.gaps @> m.seq or pg_visible_in_snapshot(m.xid, e.snapshot) is true
                      or (m.seq <= e.look_through and pg_visible_in_snapshot(m.xid, e.look)) is true)
                 and m.seq not in (select unnest(s.seqs) from {schema}.sent_late s
                                    where s.destination = $1 and s.sent_at > $5)
            then 'sent'
            else 'sent_lately' end
  from ((select seq, id, topic, key, created_at, xid, content_type, deliver_after, expires_at from {schema}.message
          where seq between $2 and $3 order by seq limit $4)
        union all
        (select seq, id, topic, key, created_at, xid, content_type, deliver_after, expires_at from {schema}.kept
          where seq between $2 and $3 order by seq limit $4)
         order by seq limit $4) m
  left join {schema}.progress p on p.destination = $1
  left join earlier e on true
  left join {schema}.delivery d on d.destination = $1 and d.seq = m.seq
  left join {schema}.parked_key k on k.destination = $1 and k.topic = m.topic and k.key = m.key
        and k.from_seq <= m.seq and m.deliver_after is null
 order by m.seq
