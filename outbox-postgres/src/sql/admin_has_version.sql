-- Caller: schema::version. Locks: none. Index: pg_class_relname_nsp_index.
-- Reads the catalog, because to_regclass() fails on a schema that the role may not use.
-- The last column: whether this login is a superuser.
select has_schema_privilege(n.oid, 'usage'), c.oid is not null,
       exists (select from pg_roles me where me.rolname in (current_user, session_user) and me.rolsuper)
  from pg_namespace n
  left join pg_class c on c.relnamespace = n.oid and c.relname = '_migrations'
 where n.nspname = {schema_literal}
