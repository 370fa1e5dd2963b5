-- Caller: declare, of a new destination. Locks: rows of topics. Index: none, one row for each
-- mistyped topic.
-- $1 destination, $2 its cursor. The messages that it covers and will read are no longer unrouted.
select {schema}.forget_unrouted(u.topic) from {schema}.unrouted u
 where u.first > $2
   and exists (select from {schema}.route r where r.destination = $1 and u.topic like r.like_pattern)
