-- Caller: request, for messages by id that are neither sent nor discarded. Locks: none.
-- Index: delivery_pkey.
-- $1 destination, $2 seqs.
select seq from {schema}.delivery
 where destination = $1 and seq = any ($2::bigint[]) and state not in ('sent', 'discarded')
