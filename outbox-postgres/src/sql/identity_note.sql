-- Caller: Identity::enter, when a relay finds the store for the first time or after a restart.
-- Locks: the one row. Index: identity_pkey.
-- $1 history $2 system $3 database $4 relation $5 timeline $6 started_at $7 places; written only if
-- the row is missing, or still has $8 history and $9 started_at. Returns a row if it was written.
-- $10 and $11: the old and the new timeline of a failover that is to be audited, or null.
with noted as (
    insert into {schema}.identity as i (history, system, database, relation, timeline, started_at, places)
    values ($1, $2, $3, $4, $5, $6, $7)
        on conflict (one) do update
           set history = excluded.history, timeline = excluded.timeline,
               started_at = excluded.started_at, places = excluded.places
         where i.history = $8 and i.started_at = $9
    returning true)
select case when $10::int4 is not null then {schema}.note_failover($10::int4, $11::int4)::text end from noted
