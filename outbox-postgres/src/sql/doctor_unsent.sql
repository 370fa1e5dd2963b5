-- Caller: doctor. Locks: none. Index: none, catalogs and a row for each unread partition.
-- Whether every table with messages has the triggers of `outbox protect`; the missing partitions; and whether
-- the inbox's index for pruning is valid, or null if there is none.
select not exists (select from {schema}.unguarded_tables()),
       array(select format('%s (seqs %s to %s)', m.name, m.first_seq, m.last_seq)
               from {schema}.missing_partitions() m),
       (select i.indisvalid from pg_index i
         where i.indexrelid = to_regclass('{schema_in_text}.inbox_accepted_idx'))
