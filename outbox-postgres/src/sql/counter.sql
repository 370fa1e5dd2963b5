-- Caller: a page that found a message which no route covers. Locks: none. Index: none, a handful of
-- rows.
-- Whether $1 counts them: the first destination that a live relay leads does.
select coalesce((select d.name = $1 from {schema}.destination d
                  where d.name = $1 or (not d.paused and {schema}.led_by(d.name) is not null)
                  order by d.id limit 1), true)
