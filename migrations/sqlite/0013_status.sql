
-- The status of each message at each destination (docs/reference/sql.md).
--
-- Its branches are the messages with a delivery record; those that no cursor or marker has passed;
-- sent ones that are to be resent; and the other sent ones. The last are nearly all, and a query for
-- waiting messages skips that branch.
create view outbox_message_status as
with places as (
    select n.name, coalesce(max(p.cursor), 0) as cursor,
           min(coalesce(max(p.cursor), 0) + 1, coalesce(min(k.from_seq), 9223372036854775807)) as open_from
      from outbox_destination n left join outbox_progress p on p.destination = n.name
           left join outbox_parked_key k on k.destination = n.name group by n.name),
resent as (
    select r.destination, cast(j.value as integer) as seq, min(r.created_at) as asked_at
      from outbox_request r, json_each(r.seqs) j where r.action = 'resend' group by 1, 2)
select d.destination, d.seq, m.id, m.topic, m.key, d.state as status,
       d.state in ('retrying', 'parked') or q.seq is not null
       or d.state = 'scheduled' and coalesce(d.next_attempt <= (julianday('now') - 2440587.5) * 86400000000, 0) as waiting,
       case when q.seq is not null and d.state in ('dead', 'expired', 'discarded') then q.asked_at
            when d.redelivery > 0 and d.updated_at is not null
            then min(d.updated_at, coalesce(
                     (select a.at from outbox_audit a where a.action = 'resend' and a.subject = d.destination
                       order by a.id desc limit 1), d.updated_at))
            else max(m.created_at, coalesce(m.deliver_after, 0)) end as due_at,
       d.attempts, d.next_attempt, d.last_error
  from outbox_delivery d left join resent q on q.destination = d.destination and q.seq = d.seq
       cross join outbox_message m on m.seq = d.seq
union all
select t.name, m.seq, m.id, m.topic, m.key,
       case when m.seq <= t.cursor
            then iif(k.from_seq is not null and m.deliver_after is null, 'parked', 'sent')
            else iif(m.deliver_after > (julianday('now') - 2440587.5) * 86400000000, 'scheduled', 'pending') end,
       case when m.seq <= t.cursor
            then k.from_seq is not null and m.deliver_after is null or q.seq is not null
            else coalesce(m.deliver_after <= (julianday('now') - 2440587.5) * 86400000000, 1) end,
       coalesce(iif(k.from_seq is null and m.seq <= t.cursor, q.asked_at, null),
                max(m.created_at, coalesce(m.deliver_after, 0))),
       0, iif(m.seq > t.cursor and m.deliver_after > (julianday('now') - 2440587.5) * 86400000000,
              m.deliver_after, null), null
  from places t cross join outbox_message m on m.seq >= t.open_from
       left join outbox_parked_key k
              on k.destination = t.name and k.topic = m.topic and k.key = m.key and k.from_seq <= m.seq
       left join resent q on q.destination = t.name and q.seq = m.seq
 where not exists (select 1 from outbox_delivery d where d.destination = t.name and d.seq = m.seq)
   and exists (select 1 from outbox_route r
                where r.destination = t.name and m.seq >= r.from_seq
                  and (r.to_seq is null or m.seq <= r.to_seq) and m.topic glob r.pattern)
union all
select t.name, m.seq, m.id, m.topic, m.key, 'sent', 1, q.asked_at, 0, null, null
  from resent q cross join places t on t.name = q.destination and q.seq < t.open_from
       cross join outbox_message m on m.seq = q.seq
 where not exists (select 1 from outbox_delivery d where d.destination = t.name and d.seq = m.seq)
union all
select t.name, m.seq, m.id, m.topic, m.key, 'sent', 0, max(m.created_at, coalesce(m.deliver_after, 0)),
       0, null, null
  from places t cross join outbox_message m on m.seq < t.open_from
       left join resent q on q.destination = t.name and q.seq = m.seq
 where q.seq is null
   and not exists (select 1 from outbox_delivery d where d.destination = t.name and d.seq = m.seq)
   and exists (select 1 from outbox_route r
                where r.destination = t.name and m.seq >= r.from_seq
                  and (r.to_seq is null or m.seq <= r.to_seq) and m.topic glob r.pattern);
