//! Appends to a consumer's queue with `outbox_inbox_append`. The database need not have an outbox.

use async_trait::async_trait;
use outbox_core::{AppendError, AppendRecord, Appended, Fence, InboxAppender};
use serde_json::{Value, json};

use crate::error::{DEADLOCK, LOCK_WAIT_TIMEOUT, failed, is_denied, number, other};
use crate::handle::MySqlStore;
use crate::sql::row::Columns;
use crate::sql::sql;

const DOING: &str = "call outbox_inbox_append";

impl MySqlStore {
    /// Without a fence, the call writes nothing. The procedure commits by itself.
    async fn call_append(
        &self,
        consumer: &str,
        fence: Option<&Fence>,
        records: &[AppendRecord],
    ) -> Result<Appended, AppendError> {
        let mut db = self.db(DOING).await?;
        db.check_writable()?;
        // The relay's cursor passes the appended messages, so a crash must not roll them back.
        let allowed = self.pool().connector.settings.allow_non_durable;
        db.variables().check(allowed)?;
        let (messages, data) = packed(records);
        let call = sql!(
            "call outbox_inbox_append({consumer}, {incarnation}, {destination}, {epoch}, \
             convert({messages} using utf8mb4), {data})",
            consumer,
            incarnation = fence.map_or("", |fence| &*fence.incarnation),
            destination = fence.map_or("", |fence| &*fence.destination),
            epoch = fence.map(|fence| fence.epoch),
            messages,
            data = &data[..],
        );
        let rows = db.try_fetch(call).await.map_err(classified)?;
        let row = rows
            .first()
            .ok_or_else(|| other(DOING, "it returned no row"))?;
        let (outcome, epoch) = <(String, Option<i64>)>::read(row)?;
        Appended::parse(&outcome, epoch)
    }
}

/// Returns the arguments `messages` and `data`.
fn packed(records: &[AppendRecord]) -> (String, Vec<u8>) {
    let mut data = Vec::new();
    let pack = |record: &AppendRecord| {
        let start = data.len();
        data.extend_from_slice(record.key.as_deref().unwrap_or_default());
        data.extend_from_slice(&record.payload);
        data.extend_from_slice(&record.envelope);
        json!([
            record.reference,
            record.offset,
            record.created_at.timestamp_millis(),
            record.expires_at.map(|at| at.timestamp_millis()),
            start,
            record.key.as_ref().map(|key| key.len()),
            record.payload.len(),
            record.envelope.len(),
        ])
    };
    let messages: Value = records.iter().map(pack).collect();
    (messages.to_string(), data)
}

fn classified(error: sqlx::Error) -> AppendError {
    let text = error.as_database_error().map(|e| e.message().to_owned());
    match (text, number(&error)) {
        (Some(text), Some(LOCK_WAIT_TIMEOUT | DEADLOCK)) => AppendError::Busy(text),
        (Some(text), _) if is_denied(&error) => AppendError::Denied(text),
        _ => failed(DOING, error).into(),
    }
}

#[async_trait]
#[outbox_macros::outline]
impl InboxAppender for MySqlStore {
    async fn check_queue(&self, consumer: &str) -> Result<(), AppendError> {
        self.call_append(consumer, None, &[]).await.map(drop)
    }

    async fn append(
        &self,
        consumer: &str,
        fence: &Fence,
        records: &[AppendRecord],
    ) -> Result<Appended, AppendError> {
        self.call_append(consumer, Some(fence), records).await
    }
}
