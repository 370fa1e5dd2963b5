-- Caller: adopt. Locks: the lease. Index: progress_0_pkey and progress_1_pkey; message_pkey for
-- gaps.
-- $1 destination, $2 incarnation, $3 whether this is the cluster the progress was written on.
-- Rewrites the newest progress under this store's history, and ends the lease.
select {schema}.adopt_progress($1, $2, $3)
