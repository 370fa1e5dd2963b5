-- Caller: status and tallies, at the end of their snapshot. Locks: none. Index: catalogs.
-- Whether a table was rewritten, truncated or dropped since the snapshot, which then shows it
-- empty.
-- pg_relation_filenode ignores the snapshot. pg_class has no index by schema, but pg_depend does.
select exists (
    select from pg_depend d
     where d.refclassid = 'pg_namespace'::regclass and d.refobjid = '{schema_in_text}'::regnamespace
       and d.classid = 'pg_class'::regclass
       and (select c.relfilenode is distinct from pg_relation_filenode(c.oid)
              from pg_class c where c.oid = d.objid and c.relkind = 'r'))
