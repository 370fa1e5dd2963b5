-- Caller: Session::settle, up to about 20 times a second. Index: primary keys.
-- Locks: the lease row, so that a takeover and a settle wait for each other.
-- Null: the lease is lost, or the routes were changed, and nothing was written.
-- The xid is allocated after every page this session has read, and so fences their gaps.
-- settle::in_one_trip appends a WHERE clause.
--  $1 destination     $2 epoch           $3 route_version
--  $4 incarnation     $5 cursor          $6 high water
--  $7 snapshot        $8 gaps            $9 their age in seconds
-- $10 deliveries to remove
-- $11 deliveries: seq $12 topic $13 key $14 state $15 attempts $16 next_attempt $17 last_error
-- $18 redelivery     $19 blocks_key
-- $20 markers: topic $21 key            $22 from_seq, or null to clear
-- $23 requests applied
-- $24 unrouted: topic $25 count         $26 first     $27 last
-- $28 owner: a released lease is lost, although its epoch is unchanged
-- $29 the snapshot of an unfinished scan for late rows, $30 the seq up to which it is settled
-- $31 a seq that the session has read, $32 when its message was created. If a newer message has
-- that seq, the result is 'reused' and nothing is written.
-- $33 the cursor that the session left. If the stored one is lower, the result is 'behind' and
-- nothing is written.
select case when exists (select from {schema}.message m where m.seq = $31 and m.created_at > $32) then 'reused'
            when greatest((select cursor from {schema}.progress_0 where destination = $1 order by id desc limit 1),
                          (select cursor from {schema}.progress_1 where destination = $1 order by id desc limit 1)) < $33
            then 'behind'
       else {schema}.settle($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20,
                            $21, $22, $23, $24, $25, $26, $27, $28, $29, $30) end
