//! The outbox's side of a reconciliation: the committed messages and their delivery states.

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{
    BrokerChange, CommitLedger, Committed, Extent, Fate, ReconciledRun, Seq, StoreError,
};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::messages;
use super::request::require_destination;
use crate::connect::charset::storable_json;
use crate::error::{OrStoreError, corrupt};
use crate::handle::PostgresStore;
use crate::schema::admin_db::AdminDb;
use crate::schema::role::{NeedsRole, READER, RELAY};
use crate::sql::{
    ADMIN_COMMITTED, ADMIN_DESTINATION, ADMIN_EXTENT, ADMIN_NOT_DUE, ADMIN_RECONCILED,
};

const CONTEXT: &str = "read committed messages";

#[async_trait]
#[outbox_macros::outline]
impl CommitLedger for PostgresStore {
    async fn extent(
        &self,
        since: DateTime<Utc>,
        _until: DateTime<Utc>,
    ) -> Result<Extent, StoreError> {
        let db = self.admin_db();
        let extent = self.until_failover(extent(&db, since));
        extent.await.needs_role(READER, self.pool())
    }

    async fn committed(
        &self,
        destination: &str,
        from: Seq,
        to: Seq,
        sent_by: DateTime<Utc>,
        limit: u32,
    ) -> Result<Vec<Committed>, StoreError> {
        let db = self.admin_db();
        self.until_failover(committed(&db, destination, (from, to), sent_by, limit))
            .await
            .needs_role(READER, self.pool())
    }

    async fn broker_change(&self, destination: &str) -> Result<Option<BrokerChange>, StoreError> {
        let db = self.admin_db();
        let rows = db
            .fetch(db.query(ADMIN_DESTINATION).bind(destination), CONTEXT)
            .await;
        let row = rows.needs_role(READER, self.pool())?.pop();
        let config: Option<String> = row
            .map(|row| row.try_get(3))
            .transpose()
            .or_store(CONTEXT)?;
        Ok(config.as_deref().and_then(BrokerChange::of))
    }

    async fn not_due(&self, from: Seq, to: Seq) -> Result<Vec<Seq>, StoreError> {
        let db = self.admin_db();
        let read = async {
            let mut tx = db.begin().await?;
            let query = db.query(ADMIN_NOT_DUE).bind(from).bind(to);
            let row = query.fetch_one(&mut *tx).await.or_store(CONTEXT)?;
            row.try_get(0).or_store(CONTEXT)
        };
        self.until_failover(read)
            .await
            .needs_role(READER, self.pool())
    }

    async fn note_run(&self, destination: &str, run: &ReconciledRun) -> Result<bool, StoreError> {
        let noted = note_run(&self.admin_db(), destination, run).await;
        noted.needs_role(RELAY, self.pool()).map(|()| true)
    }
}

pub(crate) async fn note_run(
    db: &AdminDb<'_>,
    destination: &str,
    run: &(impl serde::Serialize + Sync),
) -> Result<(), StoreError> {
    const CONTEXT: &str = "record the reconciliation result";
    let mut tx = db.begin().await?;
    require_destination(db, &mut tx, destination).await?;
    let run = storable_json(&mut tx, run).await.or_store(CONTEXT)?;
    let note = db.query(ADMIN_RECONCILED).bind(destination.to_owned());
    note.bind(run).execute(&mut *tx).await.or_store(CONTEXT)?;
    tx.commit().await.or_store(CONTEXT)
}

async fn extent(db: &AdminDb<'_>, since: DateTime<Utc>) -> Result<Extent, StoreError> {
    let mut tx = db.begin().await?;
    let extent = db.query(ADMIN_EXTENT).bind(messages::search_from(since));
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
    db: &AdminDb<'_>,
    destination: &str,
    (from, to): (Seq, Seq),
    sent_by: DateTime<Utc>,
    limit: u32,
) -> Result<Vec<Committed>, StoreError> {
    let mut tx = db.begin().await?;
    require_destination(db, &mut tx, destination).await?;
    let query = db.query(ADMIN_COMMITTED).bind(destination.to_owned());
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
    let fate = fate.ok_or_else(|| corrupt(CONTEXT, format!("unknown state {word:?}")))?;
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
