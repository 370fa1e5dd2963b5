-- Caller: status, Store::backlogs. Locks: none. Index: primary keys.
-- Counts the destinations that lag by more than $1 seqs.
select count(*) from {schema}.progress p, {schema}.message_seq s where s.last_value - p.cursor > $1
