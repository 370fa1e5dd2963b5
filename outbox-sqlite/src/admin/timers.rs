//! What operator tools do to timers.

use async_trait::async_trait;
use chrono::Utc;
use outbox_core::store_rules::{Interner, MessageRow};
use outbox_core::{
    Message, StoreError, StoredTimer, Timer, TimerAdmin, TimerQuery, TimerSummary, check_timer_name,
};
use sqlx::SqliteConnection;

use super::audit::AuditedTransaction;
use crate::enqueue::timers::fire::earliest;
use crate::enqueue::timers::{AFTER_COLUMNS, columns, delete, stored, upsert, validate};
use crate::error::failed;
use crate::handle::SqliteStore;
use crate::schema::audit::note;
use crate::schema::row::get;

const CONTEXT: &str = "read the timers";

/// Timers that a summary counts.
const COUNT_MAX: u32 = 10_000;

pub(crate) async fn summary(tx: &mut SqliteConnection) -> Result<TimerSummary, StoreError> {
    const COUNTS: &str = "SELECT (SELECT count(*) FROM (SELECT 1 FROM outbox_timer LIMIT ?1 + 1)), \
             count(*), min(problem) \
         FROM (SELECT problem FROM outbox_timer WHERE problem IS NOT NULL LIMIT ?1)";
    let counts = sqlx::query_as(COUNTS).bind(COUNT_MAX).fetch_one(&mut *tx);
    let (waiting, failing, problem): (u64, _, _) = counts.await.map_err(|e| failed(CONTEXT, e))?;
    let mut summary = TimerSummary::default();
    summary.waiting = waiting.min(COUNT_MAX.into());
    summary.more = waiting > summary.waiting;
    (summary.failing, summary.problem) = (failing, problem);
    let earliest = earliest(tx).await?;
    summary.next_in_seconds = earliest.map(|at| (at - Utc::now()).as_seconds_f64());
    Ok(summary)
}

#[async_trait]
#[outbox_macros::outline]
impl TimerAdmin for SqliteStore {
    async fn summary(&self) -> Result<TimerSummary, StoreError> {
        summary(&mut *self.read().await?).await
    }

    async fn list(&self, query: &TimerQuery, limit: u32) -> Result<Vec<StoredTimer>, StoreError> {
        let select = match query {
            // No UTF-8 text contains the byte FF.
            TimerQuery::Named { prefix, after } => sqlx::query(concat!(
                "SELECT ",
                columns!(),
                " FROM outbox_timer WHERE name >= max(?1, ?2) AND name <> ?2 \
                  AND name < ?1 || CAST(x'ff' AS text) ORDER BY name LIMIT ?3"
            ))
            .bind(prefix)
            .bind(after),
            _ => sqlx::query(concat!(
                "SELECT ",
                columns!(),
                " FROM outbox_timer ORDER BY fire_at LIMIT ?"
            )),
        };
        let rows = select.bind(limit).fetch_all(self.readers()).await;
        let rows = rows.map_err(|e| failed(CONTEXT, e))?;
        rows.iter().map(stored).collect()
    }

    async fn get(&self, name: &str) -> Result<Option<(StoredTimer, Message)>, StoreError> {
        let select = sqlx::query(concat!(
            "SELECT ",
            columns!(),
            ", content_type, headers, payload FROM outbox_timer WHERE name = ?"
        ));
        let row = select.bind(name).fetch_optional(self.readers()).await;
        let Some(row) = row.map_err(|e| failed(CONTEXT, e))? else {
            return Ok(None);
        };
        let (timer, mut raw) = (stored(&row)?, MessageRow::default());
        raw.content_type = get(&row, AFTER_COLUMNS)?;
        raw.headers = get(&row, AFTER_COLUMNS + 1)?;
        raw.payload = get(&row, AFTER_COLUMNS + 2)?;
        let content = raw.decode(&mut Interner::default());
        let mut message = Message::bytes(&timer.topic, content.payload)
            .id(timer.id)
            .content_type(&*content.content_type);
        message.key.clone_from(&timer.key);
        message.headers = content.headers.as_deref().cloned().unwrap_or_default();
        Ok(Some((timer, message)))
    }

    async fn set(&self, timer: &Timer) -> Result<(), StoreError> {
        let mut tx = AuditedTransaction::begin(self).await?;
        validate(&mut tx, timer).await?;
        upsert(&mut tx, timer).await?;
        note(&mut tx, "set_timer", &timer.message.topic, 1).await?;
        tx.commit().await
    }

    async fn cancel(&self, name: &str) -> Result<bool, StoreError> {
        check_timer_name(name)?;
        let mut tx = AuditedTransaction::begin(self).await?;
        let Some(topic) = delete(&mut tx, name).await? else {
            return Ok(false);
        };
        note(&mut tx, "cancel_timer", &topic, 1).await?;
        tx.commit().await.map(|()| true)
    }
}
