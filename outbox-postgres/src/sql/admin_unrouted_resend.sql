-- Caller: resend_unrouted. Locks: every lease, once the message table was searched.
-- Index: message_pkey over the range that holds them.
select {schema}.resend_unrouted($1, $2)
