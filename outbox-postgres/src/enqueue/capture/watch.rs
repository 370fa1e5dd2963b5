//! Lists the captures, and what the catalog shows about each.

use outbox_core::capture::{self, Captured, IdScope, Observed};
use outbox_core::{Finding, StoreError};
use outbox_migrations::in_schema;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, PgConnection, Row};

use super::dialect::{derives_ids, of_row};
use super::script::{FORMAT, format_of};
use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::schema::admin_db::AdminDb;
use crate::schema::role::{NeedsRole, READER};
use crate::schema::version;

const LISTING: &str = "list the captured tables";

/// Locks none of those tables. The triggers of partitions are found by their function.
const CAPTURES: &str = "
select format('%I.%I', w.table_schema, w.table_name) as name, w.moved_to, p.prosrc,
       current_database()::text as database,
       case when c.oid is not null then
           array(select a.attname::text from pg_attribute a
                  where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped) end as columns,
       exists (select from pg_depend d join pg_trigger t on t.oid = d.objid
                where d.refclassid = 'pg_proc'::regclass and d.refobjid = p.oid
                  and d.classid = 'pg_trigger'::regclass and t.tgenabled in ('D', 'R')) as is_disabled,
       coalesce(c.relkind = 'r', false)
           and exists (select from pg_inherits where inhparent = c.oid) as has_children,
       p.oid::regprocedure::text as function, p.prosecdef,
       quote_ident(pg_get_userbyid(p.proowner)) as definer,
       has_schema_privilege(p.proowner, e.pronamespace, 'usage')
           and has_function_privilege(p.proowner, e.oid, 'execute') as may_enqueue
  from {schema}.captures() w
  left join pg_class c on c.oid = w.table_oid
  left join pg_proc p on p.oid = w.function_oid
  left join pg_proc e on e.pronamespace = '{schema_in_text}'::regnamespace
        and e.proname = case when strpos(p.prosrc, '.capture_row(') > 0
                             then 'capture_row' else 'enqueue_bytes' end::name
 order by 1";

/// Returns every table that is captured, or was and should still be.
///
/// # Errors
/// If the schema is not at this binary's version, or the login has no role in the outbox.
pub async fn list(store: &PostgresStore) -> Result<Vec<Captured>, StoreError> {
    let db = store.admin_db();
    let mut tx = db.begin_unchecked().await?;
    version::reject_untrusted_objects(db.schema, &mut *tx).await?;
    super::run::definer(&mut tx, db.schema, None).await?;
    read(&mut tx, db.schema).await.needs_role(READER, db.pool)
}

/// Returns the findings of the check `capture`.
pub(crate) async fn findings(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Vec<Finding>, StoreError> {
    Ok(capture::findings(&read(tx, db.schema).await?))
}

async fn read(tx: &mut PgConnection, schema: &str) -> Result<Vec<Captured>, StoreError> {
    let query = sqlx::query(AssertSqlSafe(in_schema(CAPTURES, schema))).persistent(false);
    let rows = query.fetch_all(tx).await.or_store(LISTING)?;
    Ok(rows.iter().map(|row| observe(row).judge()).collect())
}

fn observe(row: &PgRow) -> Observed {
    let mut seen = Observed::default();
    (seen.table, seen.moved_to) = (row.get("name"), row.get("moved_to"));
    let columns: Option<Vec<String>> = row.get("columns");
    seen.columns = columns.map(|names| names.iter().map(|name| of_row(name)).collect());
    seen.source = row.get("prosrc");
    let Some(source) = &seen.source else {
        return seen;
    };
    seen.is_outdated = format_of(source).is_some_and(|format| format < FORMAT);
    seen.id_scope = derives_ids(source).then(|| IdScope::of_trigger(source, row.get("database")));
    (seen.is_disabled, seen.has_children) = (row.get("is_disabled"), row.get("has_children"));
    let (definer, function): (String, String) = (row.get("definer"), row.get("function"));
    if !row.get::<bool, _>("prosecdef") {
        let repair = format!("alter function {function} security definer");
        seen.denied = Some(("the role that inserts".to_owned(), repair));
    } else if row.get::<Option<bool>, _>("may_enqueue") != Some(true) {
        let grant = format!("grant outbox_writer to {definer}");
        seen.denied = Some((definer, grant));
    }
    seen
}
