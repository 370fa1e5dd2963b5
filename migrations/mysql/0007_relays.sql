-- Each relay publishes its configuration beside its heartbeat or its visit
-- (outbox-core/src/fleet/config.rs). Relays up to 1.2.0 leave it null. The columns are invisible,
-- because an insert that names no columns must keep working.
call outbox_add('outbox_relay', 'config', 'config mediumblob invisible');
call outbox_add('outbox_visit', 'config', 'config mediumblob invisible');
