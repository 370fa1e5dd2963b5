-- Caller: migrate, when nothing is left to do. Locks: rows of the catalogues, as GRANT does.
-- Index: none.
select {schema}.give_rights()
