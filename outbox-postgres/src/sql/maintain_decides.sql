-- Caller: maintain. Locks: none. Index: none, one row.
-- $1 retention in seconds. Returns whether this login may set the retention, and $1 would change
-- it.
select has_column_privilege('{schema_in_text}.keeping', 'retention', 'update')
       and retention <> make_interval(secs => $1)
  from {schema}.keeping
