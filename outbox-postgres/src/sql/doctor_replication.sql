-- Caller: doctor. Locks: none. Index: none, catalogs.
-- Tables without a replica identity; publications that publish partitions of the message table
-- under their own names; enabled subscriptions of this database that write to the outbox.
with ours as (
    select c.* from pg_class c where c.relnamespace = '{schema_in_text}'::regnamespace)
select array(select c.oid::regclass::text from ours c
              where c.relkind = 'r' and c.relpersistence = 'p' and c.relreplident <> 'f'
                and not exists (select from pg_index i
                                 where i.indrelid = c.oid
                                   and (c.relreplident = 'd' and i.indisprimary or i.indisreplident))
                and exists (select from pg_publication_tables t
                             where t.schemaname = {schema_literal} and t.tablename = c.relname)
              order by 1),
       array(select quote_ident(t.pubname) from pg_publication_tables t
              where t.schemaname = {schema_literal} and t.tablename = 'message_default' order by 1),
       array(select quote_ident(s.subname) from pg_subscription s
              where s.subenabled
                and exists (select from pg_subscription_rel r join ours c on c.oid = r.srrelid
                             where r.srsubid = s.oid and c.relname = 'progress_0')
              order by 1)
