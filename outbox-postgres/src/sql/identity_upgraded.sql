-- Caller: Identity::read, while the store has no identity row. Locks: none. Index: the primary
-- keys.
-- The names under which release 3d6b46d last published: pg-<system>-<timeline>-<database>.
select distinct p.incarnation from {schema}.progress p where p.incarnation like 'pg-%-%-%'
