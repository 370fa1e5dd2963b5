-- Caller: questions. Locks: the rows that it returns, skipping locked ones.
-- Index: prepared_undecided, prepared_pkey.
-- $1 client, $2 limit, $3 seconds for which the claim lasts. If this relay dies, another one checks
-- the messages after that.
with due as materialized (
    select p.id from {schema}.prepared p
     where p.client = $1 and p.state = 'prepared' and p.next_check <= clock_timestamp()
     order by p.next_check limit $2
       for update skip locked)
update {schema}.prepared p
   set checks = p.checks + 1, next_check = clock_timestamp() + make_interval(secs => $3)
  from due where p.id = due.id
returning p.id, p.checks, p.prepared_at
