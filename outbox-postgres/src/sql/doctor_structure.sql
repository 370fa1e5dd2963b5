-- Caller: doctor. Locks: none. Index: none, catalogs.
-- Among the tables that delivery needs: the unlogged ones; the rules and triggers that can replace
-- or drop a row; and the other triggers, except those of `outbox protect`.
-- Each comes with the statement that undoes it.
with needed as (
    select c.oid, c.oid::regclass as name, c.relpersistence,
           c.relname in ('destination', 'route', 'lease', 'request') as has_triggers
      from pg_class c
     where c.relnamespace = '{schema_in_text}'::regnamespace
           and c.relname in ('message', 'outgoing', 'kept', 'delivery', 'parked_key', 'progress_0', 'progress_1',
                             'destination', 'route', 'lease', 'request', 'identity', 'prepared', 'timer', 'dedup')
        or c.oid in (select i.inhrelid from pg_inherits i where i.inhparent = '{schema_in_text}.message'::regclass))
select 'unlogged', n.name::text, format('alter table %s set logged', n.name)
  from needed n where n.relpersistence = 'u'
 union all
select 'rewrites', format('rule %I on %s', r.rulename, n.name), format('drop rule %I on %s', r.rulename, n.name)
  from needed n join pg_rewrite r on r.ev_class = n.oid
 where r.ev_enabled <> 'D' and not (n.oid = '{schema_in_text}.outgoing'::regclass and r.rulename in ('_RETURN', 'enqueue'))
 union all
-- Bit 2 of tgtype is BEFORE, and bit 64 is INSTEAD OF.
select case when t.tgtype & 66 <> 0 then 'rewrites' else 'trigger' end,
       format('trigger %I on %s', t.tgname, n.name), format('drop trigger %I on %s', t.tgname, n.name)
  from needed n join pg_trigger t on t.tgrelid = n.oid
 where not n.has_triggers and not t.tgisinternal and t.tgparentid = 0 and t.tgenabled <> 'D'
   and not (t.tgqual is null and t.tgfoid = '{schema_in_text}.keep_unsent()'::regprocedure)
 order by 1, 2
