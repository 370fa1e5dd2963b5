-- Caller: preconditions::is_linked. Locks: none. Index: pg_depend_depender_index,
-- pg_rewrite_rel_rulename_index.
-- Whether the sequence, the rule of outgoing and the view progress belong to the tables that have
-- the outbox's names. They stay with a table that is renamed, and go with one that is dropped.
select exists (select from pg_depend d
                where d.classid = 'pg_class'::regclass and d.deptype = 'i'
                  and d.objid = to_regclass('{schema_in_text}.message_seq')
                  and d.refobjid = to_regclass('{schema_in_text}.message'))
       and bool_and(exists (
           select from pg_rewrite r
             join pg_depend d on d.classid = 'pg_rewrite'::regclass and d.objid = r.oid
            where r.ev_class = to_regclass('{schema_in_text}.' || u.reader)
              and d.refobjid = to_regclass('{schema_in_text}.' || u.source)))
  from (values ('outgoing', 'message'), ('outgoing', 'topic'), ('progress', 'destination'),
               ('progress', 'progress_0'), ('progress', 'progress_1')) u (reader, source)
