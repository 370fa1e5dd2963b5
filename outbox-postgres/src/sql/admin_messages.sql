-- Caller: messages. Locks: none. Index: message_pkey, kept_pkey.
-- $1 seqs, $2 most bytes of each payload.
select seq, id, topic, key, coalesce(content_type, 'application/json'), headers,
       substring(payload from 1 for $2::int4), created_at, octet_length(payload),
       case when isfinite(deliver_after) then deliver_after end,
       case when isfinite(expires_at) then expires_at end
  from {schema}.message where seq = any ($1::bigint[])
 union all
select seq, id, topic, key, coalesce(content_type, 'application/json'), headers,
       substring(payload from 1 for $2::int4), created_at, octet_length(payload),
       case when isfinite(deliver_after) then deliver_after end,
       case when isfinite(expires_at) then expires_at end
  from {schema}.kept where seq = any ($1::bigint[])
 order by seq
