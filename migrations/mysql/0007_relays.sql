-- Each relay publishes its configuration beside its heartbeat or its visit
-- (outbox-core/src/fleet/config.rs). Relays up to 1.2.0 leave it null. They insert a visit without
-- naming its columns, so that column is invisible.
call outbox_add('outbox_relay', 'config', 'config mediumblob');
call outbox_add('outbox_visit', 'config', 'config mediumblob invisible');
