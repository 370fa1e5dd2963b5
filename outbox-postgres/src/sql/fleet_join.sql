-- Caller: Fleet::join. Locks: the relay's own rows. Index: relay_pkey, visitor_pkey.
-- $1 instance, $2 its configuration, $3 the start of every configuration of its process, $4 the
-- seconds of silence after which another process loses the name.
-- Returns null, or the silence of the process that keeps the name.
with joined as (
    insert into {schema}.relay as r (instance, beat, config) values ($1, 1, $2)
        on conflict (instance) do update set beat = r.beat + 1, beat_at = now(), config = excluded.config
            where starts_with(r.config, $3) or date_part('epoch', now() - r.beat_at) >= $4
    returning instance),
visited as (
    update {schema}.visitor set config = $2 where instance in (select instance from joined))
select case when not exists (select from joined) then
           coalesce((select date_part('epoch', now() - beat_at) from {schema}.relay where instance = $1), 0)
       end
