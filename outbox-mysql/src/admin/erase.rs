//! Erasure. The procedure `outbox_erase` does the work (`migrations/mysql/0005_erase.sql`).

use async_trait::async_trait;
use outbox_core::{Erase, Erased, Erasure, StoreError, Subjects};
use sqlx::mysql::MySqlRow;
use sqlx::{Executor, MySqlConnection};
use uuid::Uuid;

use crate::enqueue::Outbox;
use crate::error::{DEADLOCK, failed, number, other};
use crate::handle::MySqlStore;
use crate::sql::row::{bytes, get};
use crate::sql::{Sql, sql};

const CONTEXT: &str = "erase";

impl Outbox {
    /// Erases the data of `subjects` in the caller's transaction. The login needs the operator
    /// role. At REPEATABLE READ, it misses the timers, prepared messages and rows of the inbox that
    /// committed after the transaction's first read: see [`Erased::from_snapshot`].
    ///
    /// It scans the message table. Relays then wait until the transaction ends, so commit promptly.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the subjects are [invalid](Subjects::validate).
    pub async fn erase(
        &self,
        tx: &mut MySqlConnection,
        subjects: &Subjects,
    ) -> Result<Erased, StoreError> {
        let rows = tx
            .fetch_all(call(subjects, false, false)?.into_query())
            .await;
        counts(&rows.map_err(|error| failed(CONTEXT, error))?)
    }

    /// Returns what [`Outbox::erase`] would remove. It changes nothing.
    ///
    /// # Errors
    /// As [`Outbox::erase`].
    pub async fn preview_erase(
        &self,
        tx: &mut MySqlConnection,
        subjects: &Subjects,
    ) -> Result<Erased, StoreError> {
        let rows = tx
            .fetch_all(call(subjects, true, false)?.into_query())
            .await;
        counts(&rows.map_err(|error| failed(CONTEXT, error))?)
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Erase for MySqlStore {
    async fn preview(&self, subjects: &Subjects) -> Result<Erased, StoreError> {
        counts(&as_operator(self, subjects, true, false).await?)
    }

    async fn erase(&self, subjects: &Subjects) -> Result<Erased, StoreError> {
        counts(&as_operator(self, subjects, false, false).await?)
    }

    async fn erase_in_detail(
        &self,
        subjects: &Subjects,
        dry_run: bool,
    ) -> Result<Erasure, StoreError> {
        details(&as_operator(self, subjects, dry_run, true).await?, subjects)
    }

    async fn record_name(&self, name: &str) -> Result<(), StoreError> {
        let mut db = self.db("record the store's name").await?;
        let stored = db.optional::<Option<String>>(sql!("select name from outbox_store"));
        if stored.await?.flatten().as_deref() != Some(name) {
            let update = sql!("update outbox_store set name = {name}", name);
            db.run(update).await?;
        }
        Ok(())
    }
}

/// The procedure commits by itself, so a frozen process holds no lock.
async fn as_operator(
    store: &MySqlStore,
    subjects: &Subjects,
    dry_run: bool,
    with_details: bool,
) -> Result<Vec<MySqlRow>, StoreError> {
    let call = call(subjects, dry_run, with_details)?;
    if !dry_run {
        // Only a message with a seq can have a delivery record.
        store.sequencer().catch_up().await?;
    }
    let mut db = store.db(CONTEXT).await?.private();
    let actor = &store.actor;
    let signed = sql!("set @outbox_actor = {actor}; {call}", actor, call);
    let rows = db.try_fetch(signed).await;
    db.close().await;
    rows.map_err(|error| match number(&error) {
        Some(DEADLOCK) => StoreError::Refused {
            problem: "the erasure deadlocked with another transaction".to_owned(),
            cure: "repeat it".to_owned(),
        },
        _ => failed(CONTEXT, error),
    })
}

fn call(subjects: &Subjects, dry_run: bool, with_details: bool) -> Result<Sql, StoreError> {
    subjects.validate()?;
    let mut json = serde_json::json!(subjects);
    if with_details {
        json["details"] = true.into();
    }
    let json = json.to_string();
    Ok(sql!("call outbox_erase({json}, {dry_run})", json, dry_run))
}

/// The counts are in the last row.
fn counts(rows: &[MySqlRow]) -> Result<Erased, StoreError> {
    let json = rows.last().map(|row| bytes(row, 0)).transpose()?;
    serde_json::from_slice(json.flatten().unwrap_or_default()).map_err(|e| other(CONTEXT, e))
}

/// Each row before the counts has a kind, an id, a key or a name, and headers.
fn details(rows: &[MySqlRow], subjects: &Subjects) -> Result<Erasure, StoreError> {
    let (matcher, mut found) = (subjects.matcher()?, Erasure::default());
    found.erased = counts(rows)?;
    for row in &rows[..rows.len() - 1] {
        let id = bytes(row, 1)?.and_then(|id| Uuid::from_slice(id).ok());
        let text = bytes(row, 2)?;
        let name = || text.map(|name| String::from_utf8_lossy(name).into_owned());
        match &*get::<String>(row, 0)? {
            "message" => found.message_ids.extend(id),
            "store" => found.store = name(),
            "other_store" => found.other_stores.extend(name()),
            // A table in the store's own database has an empty name before the dot.
            "captured_table" => {
                let table = name().map(|name| name.trim_start_matches('.').to_owned());
                found.captured_tables.extend(table);
            }
            _ => (found.matched).extend(matcher.subjects_of(id, text, bytes(row, 3)?)),
        }
    }
    Ok(found)
}
