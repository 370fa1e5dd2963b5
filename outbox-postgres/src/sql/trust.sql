-- Caller: every check of the schema, and migrate. Locks: none. Index: none, roles are few.
-- $1 a role that is trusted. When this login is a superuser: logins that can change what superusers
-- have migrated, in every database of this cluster, as members of the role that it belongs to.
select string_agg(quote_ident(m.rolname), ', ' order by m.rolname)
  from pg_roles o
  join pg_roles m on m.rolcanlogin and not m.rolsuper and m.rolname <> $1 and pg_has_role(m.oid, o.oid, 'member')
 where o.rolname = 'outbox_owner'
   and exists (select from pg_roles me where me.rolname in (current_user, session_user) and me.rolsuper)
