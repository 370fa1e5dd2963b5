-- Each relay publishes its configuration beside its heartbeat or its visit. No writer uses these
-- tables.
alter table {schema}.relay add column config text;
alter table {schema}.visitor add column config text;
