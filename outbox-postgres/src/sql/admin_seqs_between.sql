-- Caller: seqs_between. Locks: none. Index: message_pkey, about forty look-ups for each time.
-- $1 since, $2 until (NULL: open). The range ends at the first message that is not older than $2,
-- so that it includes the kept messages below it.
select case when $1::timestamptz is null then 0 else {schema}.seq_at($1) end,
       coalesce((select m.seq from {schema}.message m
                  where $2::timestamptz is not null and m.seq >= (select {schema}.seq_at($2))
                  order by m.seq limit 1),
                s.last_value)
  from {schema}.message_seq s
