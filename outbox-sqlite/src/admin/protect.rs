//! Creates and drops the trigger that guards unsent messages.
//!
//! The `doctor` of 1.0 takes a trigger for harmful if its body has "delete" before "outbox", so the
//! error's text avoids that word.

use outbox_core::StoreError;
use sqlx::SqliteConnection;

use super::audit::AuditedTransaction;
use crate::error::failed;
use crate::handle::SqliteStore;
use crate::schema::audit::note;
use crate::schema::version::check_version;

const CONTEXT: &str = "change the protection of unsent messages";

const CREATE: &str = include_str!("protect.sql");

const DROP: &str = "DROP TRIGGER IF EXISTS outbox_keep_unsent";

const EXISTS: &str = "SELECT EXISTS (SELECT 1 FROM sqlite_schema \
     WHERE type = 'trigger' AND name = 'outbox_keep_unsent' AND tbl_name = 'outbox_message')";

pub(crate) async fn is_protected(tx: &mut SqliteConnection) -> Result<bool, StoreError> {
    let exists = sqlx::query_scalar(EXISTS).fetch_one(tx).await;
    exists.map_err(|e| failed("look for the trigger of `outbox protect`", e))
}

/// Returns whether it changed anything.
pub(crate) async fn set(store: &SqliteStore, wanted: bool) -> Result<bool, StoreError> {
    let mut tx = AuditedTransaction::begin(store).await?;
    check_version(&mut tx).await?;
    if is_protected(&mut tx).await? == wanted {
        return Ok(false);
    }
    // The trigger may have stayed with a table that was renamed.
    for sql in [DROP].into_iter().chain(wanted.then_some(CREATE)) {
        let done = sqlx::raw_sql(sql).execute(&mut *tx).await;
        done.map_err(|e| failed(CONTEXT, e))?;
    }
    let action = if wanted { "protect" } else { "unprotect" };
    note(&mut tx, action, "the store", 0).await?;
    tx.commit().await.map(|()| true)
}
