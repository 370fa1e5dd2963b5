-- Caller: request, of resends. Locks: none. Index: request_open_idx.
-- $1 destination, $2 whether to include rate-limited resends, which may take days.
select unnest(seqs) from {schema}.request
 where destination = $1 and action = 'resend' and applied_at is null and (rate is null or $2)
