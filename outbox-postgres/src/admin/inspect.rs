//! Searches, timelines and history.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, DeliveryEvent, DeliveryState, Inspect, Scan, Scanned, Seq, StoreError, StoredMessage,
    TopicPattern,
};
use serde_json::Value;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{Postgres, Row};

use super::messages;
use crate::connect::charset::storable_json;
use crate::error::OrStoreError;
use crate::handle::PostgresStore;
use crate::schema::role::{NeedsRole, OPERATOR, READER, RELAY};
use crate::sql::{
    ADMIN_AUDIT_DETAILS, ADMIN_AUDIT_LETTERS, ADMIN_AUDIT_USERS, ADMIN_EVENTS, ADMIN_MESSAGES,
    ADMIN_SAMPLE_ADD, ADMIN_SAMPLES, ADMIN_SCAN, ADMIN_SEQS_BETWEEN,
};

const SEARCH: &str = "search the message table";

#[async_trait]
#[outbox_macros::outline]
impl Inspect for PostgresStore {
    async fn seqs_between(
        &self,
        since: Option<DateTime<Utc>>,
        until: Option<DateTime<Utc>>,
    ) -> Result<RangeInclusive<Seq>, StoreError> {
        let query = self.admin_db().query(ADMIN_SEQS_BETWEEN);
        let query = query.bind(since.map(messages::clamped));
        let query = query.bind(until.map(messages::clamped));
        let range = |row: &PgRow| Ok(row.try_get(0)?..=row.try_get(1)?);
        let mut ranges = self.read_rows(SEARCH, query, range).await?;
        Ok(ranges.pop().unwrap_or(0..=0))
    }

    async fn scan(&self, scan: &Scan) -> Result<Scanned, StoreError> {
        let except = scan.except_topics.iter().map(TopicPattern::to_like);
        let query = (self.admin_db().query(ADMIN_SCAN))
            .bind(scan.from)
            .bind(scan.through)
            .bind(i64::from(scan.rows))
            .bind(int4(scan.limit))
            .bind(scan.state.map(DeliveryState::as_str))
            .bind(&scan.destination)
            .bind(scan.id)
            .bind(scan.topic.as_ref().map(TopicPattern::to_like))
            .bind(except.collect::<Vec<_>>())
            .bind(&scan.key)
            .bind(scan.since.map(messages::clamped))
            .bind(scan.until.map(messages::clamped))
            .bind(scan.text.as_deref().map(str::as_bytes))
            .bind(int4(Scan::TEXT_BYTES));
        let mut results = self.read_rows(SEARCH, query, scanned).await?;
        Ok(results.pop().unwrap_or_default())
    }

    async fn messages(
        &self,
        seqs: &[Seq],
        payload_max: u32,
    ) -> Result<Vec<StoredMessage>, StoreError> {
        const CONTEXT: &str = "read messages";
        let (db, payload_max) = (self.admin_db(), int4(payload_max));
        let read = async {
            let mut tx = db.begin().await?;
            let query = db.query(ADMIN_MESSAGES).bind(seqs).bind(payload_max);
            let rows = query.fetch_all(&mut *tx).await.or_store(CONTEXT)?;
            let messages: sqlx::Result<Vec<_>> = rows.iter().map(stored).collect();
            let mut messages = messages.or_store(CONTEXT)?;
            let mut details: Vec<_> = messages.iter_mut().map(|m| &mut m.detail).collect();
            messages::add_deliveries(&db, &mut tx, &mut details, payload_max).await?;
            tx.commit().await.or_store(CONTEXT)?;
            Ok(messages)
        };
        read.await.needs_role(READER, self.pool())
    }

    async fn delivery_events(&self, seq: Seq) -> Result<Vec<DeliveryEvent>, StoreError> {
        let query = self.admin_db().query(ADMIN_EVENTS).bind(seq);
        self.read_rows("read a message's attempts", query, event)
            .await
    }

    async fn add_sample(&self, at: DateTime<Utc>, sample: &Value) -> Result<(), StoreError> {
        const CONTEXT: &str = "record the history";
        let db = self.admin_db();
        let add = async {
            let mut tx = db.begin().await?;
            let sample = storable_json(&mut tx, sample).await.or_store(CONTEXT)?;
            let query = db.query(ADMIN_SAMPLE_ADD).bind(at).bind(sample);
            query.execute(&mut *tx).await.or_store(CONTEXT)?;
            tx.commit().await.or_store(CONTEXT)
        };
        add.await.needs_role(RELAY, self.pool())
    }

    async fn samples(
        &self,
        since: DateTime<Utc>,
    ) -> Result<Vec<(DateTime<Utc>, Value)>, StoreError> {
        let query = self
            .admin_db()
            .query(ADMIN_SAMPLES)
            .bind(messages::clamped(since));
        let sample = |row: &PgRow| Ok((row.try_get(0)?, row.try_get(1)?));
        self.read_rows("read the history", query, sample).await
    }

    fn acting_as(&self, user: &str) -> Arc<dyn Admin> {
        let mut store = self.clone();
        store.actor = Some(user.into());
        Arc::new(store)
    }

    fn with_audit_detail(&self, detail: &str) -> Option<Arc<dyn Admin>> {
        let mut store = self.clone();
        store.audit_detail = Some(detail.into());
        Some(Arc::new(store))
    }

    async fn audit_details(
        &self,
        ids: RangeInclusive<i64>,
    ) -> Result<BTreeMap<i64, String>, StoreError> {
        let query = self.admin_db().query(ADMIN_AUDIT_DETAILS);
        let query = query.bind(*ids.start()).bind(*ids.end());
        let detail = |row: &PgRow| Ok((row.try_get(0)?, row.try_get(1)?));
        let details = self.read_rows("read the audit log", query, detail).await?;
        Ok(details.into_iter().collect())
    }

    async fn audit_letters(
        &self,
        action: &'static str,
        consumer: &str,
        letters: u64,
    ) -> Result<(), StoreError> {
        const CONTEXT: &str = "write an audit record";
        let db = self.admin_db();
        let write = async {
            let mut tx = db.begin().await?;
            let query = db.query(ADMIN_AUDIT_LETTERS).bind(action);
            let query = query.bind(consumer).bind(letters.cast_signed());
            query.execute(&mut *tx).await.or_store(CONTEXT)?;
            tx.commit().await.or_store(CONTEXT)
        };
        write.await.needs_role(OPERATOR, self.pool())
    }

    async fn audit_users(
        &self,
        ids: RangeInclusive<i64>,
    ) -> Result<BTreeMap<i64, String>, StoreError> {
        let query = self.admin_db().query(ADMIN_AUDIT_USERS);
        let query = query.bind(*ids.start()).bind(*ids.end());
        let user = |row: &PgRow| Ok((row.try_get(0)?, row.try_get(1)?));
        let users = self.read_rows("read the audit log", query, user).await?;
        Ok(users.into_iter().collect())
    }
}

impl PostgresStore {
    /// Runs one query in a transaction of its own.
    async fn read_rows<T>(
        &self,
        context: &str,
        query: Query<'_, Postgres, PgArguments>,
        read: fn(&PgRow) -> sqlx::Result<T>,
    ) -> Result<Vec<T>, StoreError> {
        let rows = async {
            let mut tx = self.admin_db().begin().await?;
            let rows = query.fetch_all(&mut *tx).await.or_store(context)?;
            tx.commit().await.or_store(context)?;
            Ok(rows)
        };
        let rows = rows.await.needs_role(READER, self.pool())?;
        let rows: sqlx::Result<_> = rows.iter().map(read).collect();
        rows.or_store(context)
    }
}

/// `substring` adds its start to the length, and the sum must not overflow.
fn int4(number: u32) -> i32 {
    number.min(i32::MAX.cast_unsigned() - 1).cast_signed()
}

fn scanned(row: &PgRow) -> sqlx::Result<Scanned> {
    let mut scanned = Scanned::default();
    scanned.examined = row.try_get::<i64, _>(0)?.unsigned_abs();
    scanned.lowest = row.try_get(1)?;
    scanned.matches = row.try_get::<Option<_>, _>(2)?.unwrap_or_default();
    Ok(scanned)
}

fn stored(row: &PgRow) -> sqlx::Result<StoredMessage> {
    let payload_bytes = row.try_get::<i32, _>(8)?.unsigned_abs();
    let mut message = StoredMessage::new(messages::detail(row)?, payload_bytes.into());
    message.deliver_after = row.try_get(9)?;
    message.expires_at = row.try_get(10)?;
    Ok(message)
}

fn event(row: &PgRow) -> sqlx::Result<DeliveryEvent> {
    let number = row.try_get::<Option<i32>, _>(2)?.map(i32::unsigned_abs);
    let failure = number.zip(row.try_get(3)?);
    Ok(DeliveryEvent::new(
        row.try_get(0)?,
        row.try_get(1)?,
        failure,
    ))
}
