-- Caller: Session::open, and a page that found a message which no known route covers. Sessions
-- share the result. Locks: none. Index: none, it reads every route.
select destination, pattern, from_seq, to_seq from {schema}.route
