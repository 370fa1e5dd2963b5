-- The index by which old ids are pruned. It can be created with the inbox alone.
create index if not exists outbox_inbox_accepted on outbox_inbox (consumer, accepted_at);
