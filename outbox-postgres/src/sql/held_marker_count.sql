-- Caller: Session::settle, while a key has a marker. Locks: none. Index: parked_key_pkey.
-- $1 destination.
select count(*) from {schema}.parked_key where destination = $1
