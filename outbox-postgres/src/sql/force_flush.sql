-- Caller: Session::page, when no other commit flushes (writers with synchronous_commit = off), and
-- on a server without WAL position functions. Locks: none. Index: none.
-- setval always takes an xid and writes a WAL record, so the commit flushes everything before it.
-- Logical decoding ignores sequences, so no change stream shows this transaction.
select set_config('synchronous_commit', 'local', true), setval('{schema_in_text}.flush_request', 1)
