//! The outbox's side of a reconciliation: the committed messages and their delivery states.

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{CommitLedger, Committed, Extent, Fate, ReconciledRun, Seq, StoreError};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::messages;
use super::request::known;
use crate::connect::charset::storable_json;
use crate::error::{OrStoreError, damaged};
use crate::handle::PostgresStore;
use crate::schema::admin_db::Desk;
use crate::schema::role::{READER, RELAY, Takes};
use crate::sql::{ADMIN_COMMITTED, ADMIN_EXTENT, ADMIN_NOT_DUE, ADMIN_RECONCILED};

const CONTEXT: &str = "read committed messages";

#[async_trait]
#[outbox_macros::outline]
impl CommitLedger for PostgresStore {
    async fn extent(
        &self,
        since: DateTime<Utc>,
        _until: DateTime<Utc>,
    ) -> Result<Extent, StoreError> {
        let desk = self.desk();
        let extent = self.until_failover(extent(&desk, since));
        extent.await.takes(READER, self.pool())
    }

    async fn committed(
        &self,
        destination: &str,
        from: Seq,
        to: Seq,
        sent_by: DateTime<Utc>,
        limit: u32,
    ) -> Result<Vec<Committed>, StoreError> {
        let desk = self.desk();
        self.until_failover(committed(&desk, destination, (from, to), sent_by, limit))
            .await
            .takes(READER, self.pool())
    }

    async fn not_due(&self, from: Seq, to: Seq) -> Result<Vec<Seq>, StoreError> {
        let desk = self.desk();
        let read = async {
            let mut tx = desk.begin().await?;
            let query = desk.query(ADMIN_NOT_DUE).bind(from).bind(to);
            let row = query.fetch_one(&mut *tx).await.or_store(CONTEXT)?;
            row.try_get(0).or_store(CONTEXT)
        };
        self.until_failover(read).await.takes(READER, self.pool())
    }

    async fn note_run(&self, destination: &str, run: &ReconciledRun) -> Result<bool, StoreError> {
        let noted = note_run(&self.desk(), destination, run).await;
        noted.takes(RELAY, self.pool()).map(|()| true)
    }
}

pub(crate) async fn note_run(
    desk: &Desk<'_>,
    destination: &str,
    run: &(impl serde::Serialize + Sync),
) -> Result<(), StoreError> {
    const CONTEXT: &str = "record the reconciliation result";
    let mut tx = desk.begin().await?;
    known(desk, &mut tx, destination).await?;
    let run = storable_json(&mut tx, run).await.or_store(CONTEXT)?;
    let note = desk.query(ADMIN_RECONCILED).bind(destination.to_owned());
    note.bind(run).execute(&mut *tx).await.or_store(CONTEXT)?;
    tx.commit().await.or_store(CONTEXT)
}

async fn extent(desk: &Desk<'_>, since: DateTime<Utc>) -> Result<Extent, StoreError> {
    let mut tx = desk.begin().await?;
    let extent = desk.query(ADMIN_EXTENT).bind(messages::search_from(since));
    let row = extent.fetch_one(&mut *tx).await.or_store(CONTEXT)?;
    let read = || {
        Ok(Extent {
            from: row.try_get(0)?,
            to: row.try_get(1)?,
            now: row.try_get(2)?,
            retained_since: row.try_get(3)?,
        })
    };
    read().or_store(CONTEXT)
}

async fn committed(
    desk: &Desk<'_>,
    destination: &str,
    (from, to): (Seq, Seq),
    sent_by: DateTime<Utc>,
    limit: u32,
) -> Result<Vec<Committed>, StoreError> {
    let mut tx = desk.begin().await?;
    known(desk, &mut tx, destination).await?;
    let query = desk.query(ADMIN_COMMITTED).bind(destination.to_owned());
    let query = query
        .bind(from)
        .bind(to)
        .bind(i64::from(limit))
        .bind(sent_by);
    let rows = query.fetch_all(&mut *tx).await.or_store(CONTEXT)?;
    let mut topics = HashSet::new();
    rows.iter().map(|row| message(row, &mut topics)).collect()
}

/// Decodes a row. `topics` interns its topic, which most messages of a page share.
fn message(row: &PgRow, topics: &mut HashSet<Arc<str>>) -> Result<Committed, StoreError> {
    let topic: &str = row.try_get(2).or_store(CONTEXT)?;
    let word: &str = row.try_get(4).or_store(CONTEXT)?;
    let topic = topics.get(topic).cloned().unwrap_or_else(|| {
        let topic: Arc<str> = topic.into();
        topics.insert(topic.clone());
        topic
    });
    let fate = Fate::from_word(word);
    let fate = fate.ok_or_else(|| damaged(CONTEXT, format!("unknown state {word:?}")))?;
    let read = || {
        Ok(Committed {
            seq: row.try_get(0)?,
            id: row.try_get(1)?,
            topic,
            created_at: row.try_get(3)?,
            fate,
        })
    };
    read().or_store(CONTEXT)
}
