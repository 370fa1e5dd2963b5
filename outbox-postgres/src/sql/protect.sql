-- Caller: protect. Locks: every table with messages, against writers. Index: none.
-- $1 whether the triggers are wanted. Returns whether anything changed.
select {schema}.protect($1)
