-- Caller: doctor. Locks: none. Index: message_pkey.
-- $1 depth: the number of messages that were committed below a cursor, and the lowest of their
-- seqs.
select coalesce(sum(upper(r) - lower(r)), 0)::int8, min(lower(r))
  from unnest({schema}.skipped_messages($1, true)) r
