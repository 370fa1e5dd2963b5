-- Caller: request, of dead messages by seq. Locks: none. Index: delivery_pkey.
-- $1 destination, $2 seqs. Returns those that are still dead or expired.
select seq from {schema}.delivery
 where destination = $1 and seq = any ($2::bigint[]) and state in ('dead', 'expired')
   -- Skip messages with a discard request that the relay has not applied yet.
   and seq not in (select unnest(r.seqs) from {schema}.request r
                      where r.destination = $1 and r.action = 'discard' and r.applied_at is null)
