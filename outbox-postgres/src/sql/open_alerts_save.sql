-- Caller: save_alerts. Locks: the rows of these alerts. Index: open_alert_pkey.
-- $1 the ids of the resolved alerts; $2 and $3 the ids and the JSON of the fired ones.
with resolved as (delete from {schema}.open_alert where id = any ($1::int8[]))
insert into {schema}.open_alert (id, alert)
select * from unnest($2::int8[], $3::text[])
    on conflict on constraint open_alert_pkey do update set alert = excluded.alert
