-- Upgrades an inbox that a consumer had created before the outbox was installed. On an empty database
-- this changes nothing.

alter table {schema}.inbox_dead
    drop constraint inbox_dead_record,
    add constraint inbox_dead_record
        unique nulls not distinct (consumer, message_id, topic, "partition", "offset");

alter table {schema}.inbox_consumer
    add column if not exists login text collate "C" default session_user;

-- Earlier dead letters are final.
insert into {schema}.inbox_final
select d.consumer, d.message_id,
       left(encode(sha256(d.payload || convert_to(
           E'\n' || coalesce(d.headers ->> 'outbox-redelivery', '') || E'\n', 'UTF8')), 'hex'), 32)::uuid
  from {schema}.inbox_dead d where d.message_id is not null
    on conflict do nothing;
