-- Caller: note_reconciled. Locks: the destination's row. Index: destination_pkey.
-- $1 destination, $2 the result of its reconciliation.
update {schema}.destination set reconciled = $2 where name = $1
