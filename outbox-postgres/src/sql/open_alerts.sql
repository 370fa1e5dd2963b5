-- Caller: read_alerts. Locks: none. Index: none, one row for each open alert.
select alert from {schema}.open_alert limit 10000
