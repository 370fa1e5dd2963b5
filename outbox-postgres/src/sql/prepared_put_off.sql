-- Caller: put_off. Locks: the row. Index: prepared_pkey.
-- $1 id, $2 seconds until the next check, $3 the client's response, $4 whether the message is
-- overdue and needs an operator.
update {schema}.prepared p
   set next_check = clock_timestamp() + make_interval(secs => $2), last_answer = $3, overdue = $4
 where p.id = $1 and p.state = 'prepared'
