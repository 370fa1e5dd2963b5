-- Caller: doctor. Locks: none. Index: progress_0_pkey and progress_1_pkey.
-- The highest seq that each destination has handed out, or null where its progress is lost, and the
-- last seq.
-- A sequence ignores snapshots, so its value is never older than the progress.
select d.name, p.high_water, case when s.is_called then s.last_value else s.last_value - 1 end
  from {schema}.destination d
 cross join {schema}.message_seq s
  left join {schema}.progress p on p.destination = d.name
 order by d.name
