//! Erasure. It overwrites the bytes that it frees, and then empties the write-ahead log.

mod find;
mod rows;

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Erase, Erased, Erasure, InboxError, InboxSelection, Seq, StoreError, Subjects};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, SqliteConnection};

use super::audit::Deciding;
use crate::connect::existing_options;
use crate::enqueue::Outbox;
use crate::error::failed;
use crate::inbox::{self, SqliteInbox};
use crate::store::{SqliteStore, commit, last_seq};
use find::Scope;
use rows::Rows;

const CONTEXT: &str = "erase";

/// The condition that the message `m` is erased.
pub(crate) const IS_ERASED: &str =
    "(m.content_type = 'application/x-outbox-erased' AND m.expires_at = 0)";

/// How long the checkpoint waits for readers. Writers wait as long.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(1);

impl Outbox {
    /// Erases the data of `subjects` in the caller's transaction, which began with `BEGIN
    /// IMMEDIATE`. Other writers wait while it scans the message table; [`Erase::erase`] scans
    /// without the lock.
    ///
    /// The write-ahead log can hold the data until `PRAGMA wal_checkpoint(TRUNCATE)`.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the subjects are [invalid](Subjects::validate), or `tx` is not
    /// such a transaction.
    pub async fn erase(
        &self,
        tx: &mut SqliteConnection,
        subjects: &Subjects,
    ) -> Result<Erased, StoreError> {
        subjects.validate()?;
        self.check.check(tx).await.map_err(|error| match error {
            StoreError::Refused { .. } => StoreError::Refused {
                problem: "erase needs a write transaction with synchronous = FULL".to_owned(),
                cure: "connect through outbox_sqlite::pool, and begin with \
                       pool.begin_with(\"BEGIN IMMEDIATE\")"
                    .to_owned(),
            },
            error => error,
        })?;
        Ok(erase(tx, subjects, &Scope::default()).await?.erased)
    }

    /// Returns what [`Outbox::erase`] would remove. It changes nothing.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the subjects are [invalid](Subjects::validate).
    pub async fn preview_erase(
        &self,
        tx: &mut SqliteConnection,
        subjects: &Subjects,
    ) -> Result<Erased, StoreError> {
        Ok(preview(tx, subjects).await?.erased)
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Erase for SqliteStore {
    async fn preview(&self, subjects: &Subjects) -> Result<Erased, StoreError> {
        Ok(self.erase_in_detail(subjects, true).await?.erased)
    }

    async fn erase(&self, subjects: &Subjects) -> Result<Erased, StoreError> {
        Ok(self.erase_in_detail(subjects, false).await?.erased)
    }

    async fn erase_in_detail(
        &self,
        subjects: &Subjects,
        dry_run: bool,
    ) -> Result<Erasure, StoreError> {
        if dry_run {
            return preview(&mut *self.read().await?, subjects).await;
        }
        let json = find::json(subjects)?;
        // Under the write lock, only these and newer messages are compared again.
        let mut read = self.read().await?;
        let scope = Scope {
            seqs: find::messages(&mut read, &json, &Scope::default()).await?,
            after: last_seq(&mut read).await?,
        };
        read.rollback().await.map_err(|e| failed(CONTEXT, e))?;
        let mut tx = Deciding::begin(self).await?;
        let erased = erase(&mut tx, subjects, &scope).await?;
        tx.commit().await?;
        empty_wal(self.path()).await;
        Ok(erased)
    }

    async fn record_name(&self, name: &str) -> Result<(), StoreError> {
        let failed = |error| failed("record the store's name", error);
        let stored = find::store_name(&mut *self.read().await?).await;
        if stored.map_err(failed)?.as_deref() == Some(name) {
            return Ok(());
        }
        let mut tx = self.write().await?;
        let update = sqlx::query("UPDATE outbox_store SET name = ?").bind(name.to_owned());
        update.execute(&mut *tx).await.map_err(failed)?;
        commit(tx).await
    }
}

async fn preview(tx: &mut SqliteConnection, subjects: &Subjects) -> Result<Erasure, StoreError> {
    let seqs = find::messages(tx, &find::json(subjects)?, &Scope::default()).await?;
    Ok(Rows::find(tx, subjects, seqs).await?.into_found())
}

async fn erase(
    tx: &mut SqliteConnection,
    subjects: &Subjects,
    scope: &Scope,
) -> Result<Erasure, StoreError> {
    let seqs = find::messages(tx, &find::json(subjects)?, scope).await?;
    let rows = Rows::find(tx, subjects, seqs).await?;
    let before = secure_delete(tx, "ON").await;
    let before = before.map_err(|e| failed(CONTEXT, e))?;
    let erased = rows.erase(tx).await;
    let restored = secure_delete(tx, before).await;
    erased.and_then(|erased| restored.map(|_| erased).map_err(|e| failed(CONTEXT, e)))
}

/// Sets whether the connection overwrites deleted content, and returns the previous setting.
async fn secure_delete(tx: &mut SqliteConnection, setting: &str) -> sqlx::Result<&'static str> {
    let read = sqlx::query_scalar("PRAGMA secure_delete").persistent(false);
    let before: i64 = read.fetch_one(&mut *tx).await?;
    let set = AssertSqlSafe(format!("PRAGMA secure_delete = {setting}"));
    sqlx::query(set).persistent(false).execute(tx).await?;
    Ok(match before {
        0 => "OFF",
        1 => "ON",
        _ => "FAST",
    })
}

/// A failure is only logged, because the erasure has committed.
async fn empty_wal(path: &std::path::Path) {
    let checkpoint = async {
        let options = existing_options(path).busy_timeout(CHECKPOINT_TIMEOUT);
        let mut connection = options.connect().await?;
        let query = sqlx::query_scalar("PRAGMA wal_checkpoint(TRUNCATE)");
        let is_busy: bool = query.fetch_one(&mut connection).await?;
        connection.close().await.map(|()| is_busy)
    };
    let problem = match checkpoint.await {
        Ok(false) => return,
        Ok(true) => "another connection is using it".to_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(
        "the write-ahead log of {} may still hold erased data: {problem}. Hint: run PRAGMA \
         wal_checkpoint(TRUNCATE)",
        path.display()
    );
}

/// Deletes or counts the selected dead letters in an inbox, which may have its own file.
pub(crate) async fn in_inbox(
    inbox: &SqliteInbox,
    selection: &InboxSelection<'_>,
    dry_run: bool,
) -> Result<Erasure, InboxError> {
    const DELETE: &str =
        "DELETE FROM outbox_inbox_dead WHERE id IN (SELECT value FROM json_each(?))";
    let work = async {
        let (mut connection, mut found) = (inbox.pool().acquire().await?, Erasure::default());
        let letters = find::letters(&mut connection, selection, &mut found).await?;
        if dry_run || letters.is_empty() {
            return Ok(found);
        }
        let before = secure_delete(&mut connection, "ON").await?;
        let delete = sqlx::query(DELETE).bind(serde_json::json!(letters).to_string());
        let deleted = delete.execute(&mut *connection).await;
        secure_delete(&mut connection, before).await?;
        deleted?;
        empty_wal(inbox.pool().connect_options().get_filename()).await;
        Ok(found)
    };
    work.await.map_err(inbox::failed)
}

/// Returns those of `seqs` whose messages are erased.
pub(crate) async fn erased_among(
    tx: &mut SqliteConnection,
    seqs: &[Seq],
) -> Result<HashSet<Seq>, StoreError> {
    if seqs.is_empty() {
        return Ok(HashSet::new());
    }
    let sql = format!(
        "SELECT m.seq FROM json_each(?) j CROSS JOIN outbox_message m ON m.seq = j.value \
         WHERE {IS_ERASED}"
    );
    let query = sqlx::query_scalar(AssertSqlSafe(sql)).bind(serde_json::json!(seqs).to_string());
    let erased: Result<Vec<Seq>, _> = query.fetch_all(tx).await;
    let erased = erased.map_err(|e| failed("find erased messages", e))?;
    Ok(HashSet::from_iter(erased))
}
