-- Caller: Session::page, for gaps that xmin did not close. Locks: none (a light lock for each part
-- of the lock table, briefly). Index: none.
-- Returns the transactions that may still commit a seq. An inserting transaction holds the table's
-- lock from before nextval to its end, and the lock on its own xid identifies it. PREPARE
-- TRANSACTION renames the holder of both locks at once, so pg_locks is read once, and never joined
-- with a second read.
with locks as materialized (
    select locktype, database, relation, mode, virtualtransaction as holder, transactionid
      from pg_locks where granted)
select x.transactionid::text
  from locks m
  join locks x on x.holder = m.holder and x.locktype = 'transactionid' and x.mode = 'ExclusiveLock'
 where m.locktype = 'relation' and m.mode = 'RowExclusiveLock'
   and m.database = (select oid from pg_database where datname = current_database())
   and m.relation = '{schema_in_text}.message'::regclass
