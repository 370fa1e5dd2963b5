//! What the catalog shows that can lose, repeat or delay a captured table's messages.

use sqlx::{PgConnection, Row};

use super::Error;
use super::table::Table;
use crate::error::OrStoreError;

/// A column for each of [`WARNINGS`]: the names that it is about, or NULL.
const CAUSES: &str = "
with tree as (select $1::oid as oid union select relid::oid from pg_partition_tree($1::oid))
select (select string_agg(distinct s.subname::text, ', ')
          from pg_subscription_rel r join pg_subscription s on s.oid = r.srsubid
         where r.srrelid in (select oid from tree)),
       (select string_agg(distinct case s.setrole when 0 then 'all roles'
                                   else pg_get_userbyid(s.setrole)::text end, ', ')
          from pg_db_role_setting s, unnest(s.setconfig) as setting
         where lower(setting) = 'session_replication_role=replica'
           and s.setdatabase in (0, (select oid from pg_database where datname = current_database()))),
       pg_get_partkeydef($1::oid),
       (select string_agg(distinct p.pubname::text, ', ')
          from pg_publication_tables p
          join pg_namespace n on n.nspname = p.schemaname
          join pg_class c on c.relnamespace = n.oid and c.relname = p.tablename
         where c.oid in (select oid from tree))";

const WARNINGS: [&str; 4] = [
    "rows that the subscription {} inserts enqueue nothing. Hint: capture the table in the \
     publishing database",
    "session_replication_role is replica for {}, whose inserts enqueue nothing. Hint: reset it for \
     the roles that write this table",
    "an UPDATE that moves a row to another partition of {} enqueues it again. Hint: exclude such \
     rows with --where",
    "the table is in the publication {}. If a connector reads it, consumers get each message \
     twice. Hint: stop the connector after the switch",
];

/// Returns the warnings about `table`.
pub(super) async fn read(tx: &mut PgConnection, table: &Table) -> Result<Vec<String>, Error> {
    let query = sqlx::query(CAUSES).persistent(false).bind(table.oid);
    let row = query.fetch_one(tx).await;
    let row = row.or_store("read the table's definition")?;
    let warning =
        |(at, text): (usize, &&str)| Some(text.replace("{}", row.get::<Option<_>, _>(at)?));
    Ok(WARNINGS.iter().enumerate().filter_map(warning).collect())
}
