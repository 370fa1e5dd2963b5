//! Reads the audit log, which the schema's triggers and functions write
//! (`migrations/postgres/0014_audit.sql`).

use outbox_core::{AuditFilter, Decision, StoreError};
use sqlx::Row;
use sqlx::postgres::PgRow;

use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::ADMIN_AUDIT;

/// The newest decisions that match.
pub(crate) async fn audit(
    db: &AdminDb<'_>,
    filter: &AuditFilter,
) -> Result<Vec<Decision>, StoreError> {
    const CONTEXT: &str = "read the audit log";
    let mut tx = db.begin().await?;
    let decided = db.query(ADMIN_AUDIT).bind(filter.since);
    let decided = decided.bind(filter.before).bind(i64::from(filter.limit));
    let rows = decided.fetch_all(&mut *tx).await.or_store(CONTEXT)?;
    let rows = rows.iter().map(decision).collect::<sqlx::Result<_>>();
    rows.or_store(CONTEXT)
}

fn decision(row: &PgRow) -> sqlx::Result<Decision> {
    Ok(Decision {
        id: row.try_get(0)?,
        at: row.try_get(1)?,
        login: row.try_get(2)?,
        address: row.try_get(3)?,
        action: row.try_get(4)?,
        subject: row.try_get(5)?,
        messages: row.try_get::<i64, _>(6)?.unsigned_abs(),
    })
}
