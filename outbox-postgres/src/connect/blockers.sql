-- Caller: diagnostics. Locks: none. Index: none. $1 schema.
-- Follows each wait of a session that uses the schema's tables to the sessions that wait for nothing.
-- pg_blocking_pids stalls the lock manager, so only the first waiter for each lock is followed.
with recursive locks as materialized (
    select l.*, n.nspname::text = $1 as is_ours, n.nspname || '.' || c.relname as name
      from pg_locks l
      left join pg_class c on c.oid = l.relation
           and l.database = (select oid from pg_database where datname = current_database())
      left join pg_namespace n on n.oid = c.relnamespace),
waits as (
    select (array_agg(l.pid order by l.waitstart))[1] as pid, l.name, min(l.waitstart) as since,
           bool_or(l.is_ours and l.mode = 'AccessShareLock' and a.usename = session_user) is true as is_read
      from locks l join pg_stat_activity a on a.pid = l.pid
     where not l.granted and l.waitstart < clock_timestamp() - interval '0.5 seconds'
       and l.pid in (select pid from locks where is_ours)
     group by l.locktype, l.name, l.transactionid::text, l.objid, l.mode
     order by is_read desc, since limit 20),
chain (waiter, pid) as (
    select w.pid, b.pid from waits w, unnest(pg_blocking_pids(w.pid)) b (pid)
     union
    select c.waiter, b.pid from chain c, unnest(pg_blocking_pids(c.pid)) b (pid))
select c.pid,
       min(concat_ws(', ', 'user ' || a.usename, 'application ' || nullif(a.application_name, ''), a.state,
                     'began ' || extract(epoch from clock_timestamp() - a.xact_start)::int8 || ' s ago')),
       (array_agg(w.name order by w.is_read desc, w.name))[1],
       extract(epoch from clock_timestamp() - min(w.since))::float8, bool_or(w.is_read)
  from chain c join waits w on w.pid = c.waiter left join pg_stat_activity a on a.pid = c.pid
 where cardinality(pg_blocking_pids(c.pid)) = 0
 group by c.pid order by min(w.since), min(a.xact_start) limit 20
