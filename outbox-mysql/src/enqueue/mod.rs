//! Enqueue: a message becomes a row of the caller's own transaction.

pub mod capture;
pub(crate) mod dedup;
pub(crate) mod payload_limit;
mod prepared;
pub(crate) mod timers;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use outbox_core::{Headers, Message, StoreError, TraceContext};
use serde_json::json;
use sqlx::{Executor, MySqlConnection};
use uuid::Uuid;

use crate::error::{DOES_NOT_EXIST, failed, number, refused};
use crate::limits::PACKET_BYTES;
use crate::sql::{sql, time_text};
use payload_limit::payload_max;

/// Messages in one call of `outbox_enqueue_many`, which accepts 10,000.
const BATCH_MESSAGES: usize = 1_000;

/// Enqueues messages inside the caller's transaction: they are committed with it, or not at all.
///
/// The outbox is the one in the connection's database. The login needs only [`Role::Writer`].
///
/// [`Role::Writer`]: crate::Role::Writer
#[derive(Clone, Debug, Default)]
pub struct Outbox {
    pub(crate) trace_context: TraceContext,
}

impl Outbox {
    /// Calls `current` for each message without a `traceparent` header, and adds the headers that
    /// it returns: `traceparent` and `tracestate` of the current span, or none.
    #[must_use]
    pub fn with_trace_context(
        mut self,
        current: impl Fn() -> Headers + Send + Sync + 'static,
    ) -> Self {
        self.trace_context = TraceContext::new(current);
        self
    }

    /// Enqueues one message and returns its id.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if it exceeds a limit, and [`StoreError::Refused`] outside a
    /// transaction: nothing was written. After any other error, roll the transaction back.
    ///
    /// # Cancellation
    /// If the future is dropped, the message may or may not be in the transaction: roll it back.
    pub async fn enqueue(
        &self,
        tx: &mut MySqlConnection,
        message: Message,
    ) -> Result<Uuid, StoreError> {
        Ok(self.enqueue_all(tx, [message]).await?[0])
    }

    /// Enqueues messages in order and returns their ids. It validates all before it writes one.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`].
    pub async fn enqueue_all(
        &self,
        tx: &mut MySqlConnection,
        messages: impl IntoIterator<Item = Message>,
    ) -> Result<Vec<Uuid>, StoreError> {
        let messages: Vec<_> = messages.into_iter().collect();
        let largest = messages.iter().map(|m| m.payload.len()).max();
        let payload_max = payload_max(tx, largest.unwrap_or(0)).await?;
        let mut all = Vec::with_capacity(messages.len());
        for message in messages {
            message.validate_within(payload_max)?;
            all.push(self.trace_context.add_to(message)?);
        }
        check_transaction(tx).await?;
        let written = match &all[..] {
            [message] => enqueue_one(tx, message).await,
            _ => enqueue_many(tx, &all).await,
        };
        written.map_err(|error| failed("enqueue", error))?;
        Ok(all.iter().map(|message| message.id).collect())
    }
}

async fn enqueue_one(tx: &mut MySqlConnection, message: &Message) -> sqlx::Result<()> {
    let call = sqlx::query("call outbox_enqueue_bytes(?, ?, ?, ?, ?, ?, ?, ?)")
        .bind(message.topic.as_bytes())
        .bind(&message.payload[..])
        .bind(message.content_type.as_bytes())
        .bind(message.key.as_deref().map(str::as_bytes))
        .bind(headers(message).map(String::into_bytes))
        .bind(message.deliver_after.map(time_text))
        .bind(message.expires_at.map(time_text))
        .bind(&message.id.as_bytes()[..]);
    tx.execute(call).await.map(drop)
}

async fn enqueue_many(tx: &mut MySqlConnection, messages: &[Message]) -> sqlx::Result<()> {
    for batch in batches(messages) {
        let call = sqlx::query("call outbox_enqueue_many(?)").bind(batch.into_bytes());
        tx.execute(call).await?;
    }
    Ok(())
}

/// Returns a message's headers as JSON, if it has any.
pub(crate) fn headers(message: &Message) -> Option<String> {
    (!message.headers.is_empty()).then(|| json!(message.headers).to_string())
}

/// Returns the arguments for `outbox_enqueue_many`.
pub(crate) fn batches(messages: &[Message]) -> Vec<String> {
    let (mut batches, mut items, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (at, message) in messages.iter().enumerate() {
        let item = json!({
            "topic": message.topic,
            "payload_base64": STANDARD.encode(&message.payload),
            "content_type": message.content_type,
            "key": message.key,
            "headers": (!message.headers.is_empty()).then_some(&message.headers),
            "deliver_after": message.deliver_after.map(time_text),
            "expires_at": message.expires_at.map(time_text),
            "id": message.id,
        });
        let item = item.to_string();
        bytes += item.len();
        items.push(item);
        if bytes >= PACKET_BYTES || items.len() == BATCH_MESSAGES || at + 1 == messages.len() {
            batches.push(format!("[{}]", items.join(",")));
            items.clear();
            bytes = 0;
        }
    }
    batches
}

/// The server decides, because sqlx's flag outlasts a deadlock, DDL and a `COMMIT` statement.
/// Outside a transaction, a savepoint ends with its statement.
pub(crate) async fn check_transaction(tx: &mut MySqlConnection) -> Result<(), StoreError> {
    let probe = sql!("savepoint outbox_enqueue; release savepoint outbox_enqueue");
    match tx.execute(probe.into_query()).await {
        Err(error) if number(&error) == Some(DOES_NOT_EXIST) => Err(refused(
            "enqueue was called outside of a transaction: the message would be sent even if the \
             business write failed",
            "begin with pool.begin() and enqueue inside it",
        )),
        probed => probed.map(drop).map_err(|error| failed("enqueue", error)),
    }
}
