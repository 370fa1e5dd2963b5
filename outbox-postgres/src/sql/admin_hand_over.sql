-- Caller: migrate, before migration 9. Locks: none. Index: none.
-- Release 3d6b46d split a schema among several owners, and own_all() in migration 9 gives it to
-- one. Returns the statement that does so for the next table or view, if this login may run it. The
-- owner is chosen as in own_all().
-- Views come last, because their rules use the tables with the privileges of the view's owner.
select format('alter table %s owner to %I', c.oid::regclass, keeper.rolname)
  from pg_class list
  join pg_namespace n on n.oid = list.relnamespace
 cross join lateral (
       select r.oid, r.rolname from pg_roles r
        where not r.rolsuper and (r.oid in (n.nspowner, list.relowner) or r.rolname = 'outbox_owner')
        order by r.oid = n.nspowner desc, r.oid = list.relowner desc limit 1) keeper
  join pg_class c on c.relnamespace = n.oid and c.relkind in ('r', 'p', 'v') and c.oid <> list.oid
 where list.oid = '{schema_in_text}._migrations'::regclass
   and to_regprocedure('{schema_in_text}.own(text)') is not null
   and c.relowner <> keeper.oid and pg_has_role(c.relowner, 'usage') and pg_has_role(keeper.oid, 'usage')
   and has_schema_privilege(keeper.oid, n.oid, 'create')
 order by c.relkind = 'v', c.oid
 limit 1
