-- Caller: exceptions. Locks: none. Index: delivery_state_idx with a state, else delivery_pkey;
-- message and kept by their primary keys.
-- $1 destination, $2 state (each NULL: any), $3 and $4 the seq and destination of the last row
-- before (NULL: from the first; a seq alone: after all its rows), $5 limit. A marker counts as a
-- row of the state parked_from; it may have the seq of another row, and a page never ends between
-- the two.
select e.destination, e.seq, m.id, e.topic, e.key, e.state, e.attempts, e.next_attempt, e.last_error,
       e.blocks_key, m.created_at, e.updated_at
  from (select one.*
          from (select name, coalesce($3::bigint, 0) - ((name > $4::text) is true)::int as passed
                  from {schema}.destination where $1::text is null or name = $1) x
         cross join lateral (
               (select d.destination, d.seq, d.topic, d.key, d.state, d.attempts, d.next_attempt,
                       d.last_error, d.blocks_key, d.updated_at
                  from {schema}.delivery d
                 where d.state = $2::text and d.destination = x.name and d.seq > x.passed
                 order by d.seq limit $5)
                union all
               (select d.destination, d.seq, d.topic, d.key, d.state, d.attempts, d.next_attempt,
                       d.last_error, d.blocks_key, d.updated_at
                  from {schema}.delivery d
                 where $2::text is null and d.destination = x.name and d.seq > x.passed
                 order by d.seq limit $5)
                union all
                select k.destination, k.from_seq, k.topic, k.key, 'parked_from', 0, null, null, false, null
                  from {schema}.parked_key k
                 where coalesce($2::text, 'parked_from') = 'parked_from' and k.destination = x.name
                   and k.from_seq > x.passed) one
         order by one.seq, one.destination
         fetch first $5 rows with ties) e
  left join lateral (
       select l.id, l.created_at from {schema}.message l where l.seq = e.seq
       union all
       select k.id, k.created_at from {schema}.kept k where k.seq = e.seq
        limit 1) m on true
 order by e.seq, e.destination
