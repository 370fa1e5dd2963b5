-- Caller: Session::open, after open_lease.sql has read the route version. Locks: none.
-- Index: route_destination_idx. $1 destination.
select destination, pattern, from_seq, to_seq from {schema}.route where destination = $1 order by from_seq, id
