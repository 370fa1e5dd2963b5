-- Caller: doctor. Locks: none. Index: none, catalogs and a row for each unread partition.
-- Whether `outbox protect` was run; the tables that lack its triggers; the missing partitions; and
-- whether the inbox's index for pruning is valid, or null if there is none.
select exists (select from pg_trigger t where t.tgfoid = '{schema_in_text}.keep_unsent()'::regprocedure),
       array(select t::text from {schema}.unguarded_tables() t),
       array(select format('%s (seqs %s to %s)', m.name, m.first_seq, m.last_seq)
               from {schema}.missing_partitions() m),
       (select i.indisvalid from pg_index i
         where i.indexrelid = to_regclass('{schema_in_text}.inbox_accepted_idx'))
