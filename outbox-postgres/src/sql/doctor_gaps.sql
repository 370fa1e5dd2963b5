-- Caller: doctor. Locks: none. Index: none, a row for each destination.
-- Gaps open for over a minute that can still be filled: a transaction with an xid from before the
-- last page writes to the message table. Other gaps are closed, whether or not a relay has recorded
-- that. The lock table is read as in holders.sql.
with locks as materialized (
    select locktype, database, relation, mode, pid, virtualtransaction as holder, transactionid
      from pg_locks where granted)
select coalesce(sum((select count(*) from unnest(p.gaps))), 0)::int8,
       coalesce(extract(epoch from clock_timestamp() - min(p.gaps_since)), 0)::float8,
       coalesce(min(lower(p.gaps)), 0), max(w.names), bool_or(w.is_blocked) is true
  from {schema}.progress p
 cross join lateral (
       select string_agg(distinct coalesce('pid ' || m.pid, 'a prepared transaction'), ', ') as names,
              bool_or(m.pid in (select pid from pg_locks where not granted)) as is_blocked
         from locks m
         join locks x on x.holder = m.holder and x.locktype = 'transactionid' and x.mode = 'ExclusiveLock'
        where m.relation = '{schema_in_text}.message'::regclass and m.mode = 'RowExclusiveLock'
          and m.database = (select oid from pg_database where datname = current_database())
          and (p.snapshot is null or age(x.transactionid) > age(pg_snapshot_xmax(p.snapshot)::xid))
       having count(*) > 0) w
 where not isempty(p.gaps) and p.gaps_since < clock_timestamp() - interval '1 minute'
