-- Caller: extent. Locks: none. Index: message_pkey, some dozens of look-ups.
-- $1 since, with some slack. Returns the range of seqs that may hold messages created since then.
-- It extends to the last seq, because creation times are not monotonic if the clock was ahead for a
-- while. Also returns the time since which the table is complete (NULL: since its first message).
select {schema}.seq_at($1), case when s.is_called then s.last_value else 0 end, clock_timestamp(),
       coalesce((select case when m.seq > 1 then m.created_at end from {schema}.message m order by m.seq limit 1),
                case when s.is_called and not exists (select from {schema}.message) then clock_timestamp() end)
  from {schema}.message_seq s
