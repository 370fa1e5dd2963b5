//! An operator's transaction, and its audit records.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use outbox_core::{AuditFilter, Decision, StoreError};
use sqlx::sqlite::SqliteRow;
use sqlx::{Sqlite, SqliteConnection, Transaction};

use crate::error::failed;
use crate::handle::{SqliteStore, commit};
use crate::schema::audit::note;
use crate::schema::row::{from_micros, get, to_micros};

/// A write transaction whose audit records get the store's user and detail when it commits.
pub(crate) struct AuditedTransaction {
    tx: Transaction<'static, Sqlite>,
    actor: Option<Arc<str>>,
    detail: Option<Arc<str>>,
    /// The last record before this transaction, if there is a user or a detail.
    last: Option<i64>,
}

impl AuditedTransaction {
    pub(crate) async fn begin(store: &SqliteStore) -> Result<Self, StoreError> {
        const LAST: &str = "SELECT coalesce(max(id), 0) FROM outbox_audit";
        let mut tx = store.write().await?;
        let (actor, detail) = (store.actor.clone(), store.audit_detail.clone());
        let mut last = None;
        if actor.is_some() || detail.is_some() {
            let read = sqlx::query_scalar(LAST).fetch_one(&mut *tx).await;
            last = Some(read.map_err(|e| failed("read the audit log", e))?);
        }
        Ok(Self {
            tx,
            actor,
            detail,
            last,
        })
    }

    pub(crate) async fn commit(mut self) -> Result<(), StoreError> {
        const SIGN: &str = "UPDATE outbox_audit SET actor = ?, detail = ? WHERE id > ?";
        if let Some(last) = self.last {
            let sign = sqlx::query(SIGN).bind(self.actor.as_deref());
            let sign = sign.bind(self.detail.as_deref()).bind(last);
            let signed = sign.execute(&mut *self.tx).await;
            signed.map_err(|e| failed("write an audit record", e))?;
        }
        commit(self.tx).await
    }
}

impl Deref for AuditedTransaction {
    type Target = SqliteConnection;

    fn deref(&self) -> &SqliteConnection {
        &self.tx
    }
}

impl DerefMut for AuditedTransaction {
    fn deref_mut(&mut self) -> &mut SqliteConnection {
        &mut self.tx
    }
}

/// Records that a destination was paused or resumed.
pub(crate) async fn note_pause(
    tx: &mut SqliteConnection,
    destination: &str,
    paused: bool,
) -> Result<(), StoreError> {
    let action = if paused { "pause" } else { "resume" };
    note(tx, action, destination, 0).await
}

/// The newest decisions that match.
pub(crate) async fn read(
    tx: &mut SqliteConnection,
    filter: &AuditFilter,
) -> Result<Vec<Decision>, StoreError> {
    const READ: &str = "SELECT id, at, action, subject, messages FROM outbox_audit \
         WHERE at >= ?1 AND id < ?2 ORDER BY id DESC LIMIT ?3";
    let since = filter.since.map_or(0, to_micros);
    let read = sqlx::query(READ).bind(since);
    let read = read
        .bind(filter.before.unwrap_or(i64::MAX))
        .bind(filter.limit);
    let rows = read.fetch_all(tx).await;
    let rows = rows.map_err(|e| failed("read the audit log", e))?;
    rows.iter().map(decision).collect()
}

fn decision(row: &SqliteRow) -> Result<Decision, StoreError> {
    Ok(Decision {
        id: get(row, 0)?,
        at: from_micros(get(row, 1)?)?,
        login: None,
        address: None,
        action: get(row, 2)?,
        subject: get(row, 3)?,
        messages: get(row, 4)?,
    })
}
