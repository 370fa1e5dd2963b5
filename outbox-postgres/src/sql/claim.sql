-- Caller: PostgresStore::claim. Locks: the lease row, after any running settle of its old owner, so
-- that none commits after this. Index: lease_pkey, destination_pkey.
-- $1 destination, $2 instance, $3 owner and $4 epoch as they were seen. Null: another relay claimed
-- it first.
select {schema}.claim($1, $2, $3, $4)
