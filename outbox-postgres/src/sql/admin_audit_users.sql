-- Caller: audit_users. Locks: none. Index: audit_pkey.
-- $1 and $2 the range of ids, both ends included.
select id, actor from {schema}.audit where id between $1 and $2 and actor is not null
