-- Caller: prepare. Locks: its own row. Index: prepared_pkey, prepared_undecided.
-- $1 client, $2 its limit of undecided messages, $3 seconds until the first check; of the message
-- $4 id $5 topic $6 key $7 payload $8 content type $9 headers $10 deliver_after $11 expires_at.
select {schema}.prepare_message($1, $2, make_interval(secs => $3), $4, $5, $6, $7, $8, $9, $10, $11)
