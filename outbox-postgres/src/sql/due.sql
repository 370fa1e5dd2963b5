-- Caller: Session::due. Locks: none. Index: delivery_due_idx, edited_pkey.
-- One extra row shows when the next one is due. No row is before ($3, $4): see due_floor.rs.
select d.seq, d.state, d.attempts, d.redelivery, d.blocks_key, d.next_attempt,
       exists (select from {schema}.edited e where e.destination = $1 and e.seq = d.seq)
  from {schema}.delivery d
 where d.destination = $1 and d.next_attempt is not null and (d.next_attempt, d.seq) >= ($3, $4)
 order by d.next_attempt, d.seq limit $2
