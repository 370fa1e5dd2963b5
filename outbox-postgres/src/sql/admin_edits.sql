-- Caller: message, messages. Locks: none. Index: edited_pkey, request_open_idx.
-- $1 seqs, $2 most bytes of each payload. Returns each destination's edit, and whether it is still
-- to be sent.
select e.destination, e.edited_at, e.edited_by, substring(e.payload from 1 for $2::int4), e.headers,
       exists (select from {schema}.request r
                where r.destination = e.destination and r.action = 'resend' and r.applied_at is null
                  and e.seq = any (r.seqs)),
       e.seq
  from {schema}.edited e
 where e.destination = any (array(select name from {schema}.destination)) and e.seq = any ($1::bigint[])
 order by e.destination
