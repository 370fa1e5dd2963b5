-- Caller: note_log, when the log has changed. Locks: the destination's row.
-- Index: destination_pkey.
-- $1 destination, $2 the log, $3 the one before: two relays that start at once do not both win.
update {schema}.destination set log = $2, log_address = config ->> 'broker'
 where name = $1 and log is not distinct from $3
