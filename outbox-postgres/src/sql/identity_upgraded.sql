-- Caller: Identity::enter, while the store has no identity row. Locks: none. Index: the primary keys.
-- $1 the name under which release 3d6b46d published from this database.
select exists (select from {schema}.progress p where p.incarnation = $1)
