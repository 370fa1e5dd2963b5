-- Caller: declare. Locks: none. Index: route_destination_idx. $1 destination, $2 pattern,
-- $3 from_seq.
-- A destination that was deleted by hand may have left its routes.
select {schema}.open_route($1, $2, $3)
 where not exists (select from {schema}.route where destination = $1 and pattern = $2 and to_seq is null)
