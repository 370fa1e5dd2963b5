-- Caller: audit_letters. Locks: none. Index: audit_transaction.
-- $1 action, $2 consumer, $3 number of dead letters.
select {schema}.audit_letters($1, $2, $3)
