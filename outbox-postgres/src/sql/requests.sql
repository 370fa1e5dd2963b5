-- Caller: Session::requests. Locks: none. Index: request_open_idx.
-- Those with a rate last: they may take days.
select id, action, seqs, rate, unsent_only from {schema}.request
 where destination = $1 and applied_at is null order by rate is not null, id limit 100
