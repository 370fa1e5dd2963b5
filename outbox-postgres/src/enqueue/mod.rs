//! The writer's side of the store: every way in which a message enters the outbox.
//!
//! - [`Outbox`], [`dedup`] and [`timers`] write inside the service's own transaction.
//! - [`prepared`] enqueues a message once a transaction in another database has committed.
//! - [`capture`] copies the inserts of an existing table.
//! - [`payload_limit`] reads and sets the largest allowed payload.

pub mod capture;
mod dedup;
mod in_transaction;
pub(crate) mod payload_limit;
mod prepared;
pub(crate) mod timers;

use std::fmt;
use std::sync::Arc;

use outbox_core::{Headers, Message, StoreError, TraceContext};
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row};
use uuid::Uuid;

use crate::connect::{pooler, wake_up};
use crate::error::OrStoreError;
use crate::sql::{ENQUEUE, ENQUEUE_MANY, Statements};

/// Most messages of one call to the server; `enqueue_all` sends longer lists in several.
const BATCH_MESSAGES_MAX: usize = 10_000;

/// The most payload bytes in one call (16 MiB). The server holds them twice while it inserts.
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Enqueues messages inside the caller's transaction: they are committed with it, or not at all.
///
/// Cheap to clone. Needs only the privileges of `outbox_writer`.
#[derive(Clone)]
pub struct Outbox {
    pub(crate) statements: Arc<Statements>,
    pub(crate) trace_context: TraceContext,
    pub(crate) schema: Arc<str>,
}

impl Default for Outbox {
    /// The outbox in the schema `outbox`.
    fn default() -> Self {
        Self::with_schema("outbox")
    }
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox").finish_non_exhaustive()
    }
}

impl Outbox {
    /// The outbox in another schema.
    pub fn with_schema(schema: impl AsRef<str>) -> Self {
        Self {
            statements: Arc::new(Statements::new(schema.as_ref())),
            trace_context: TraceContext::default(),
            schema: schema.as_ref().into(),
        }
    }

    /// Never keeps a prepared statement on a connection, at one more round trip for each call.
    /// This is only an override: a pooler is detected without it.
    pub fn pooled(mut self) -> Self {
        self.statements = Arc::new(Statements::clone(&self.statements).unprepared());
        self
    }

    /// Calls `current` for each message without a `traceparent` header, and adds the headers it
    /// returns (`traceparent` and `tracestate` of the current span; none when there is no span).
    pub fn with_trace_context(
        mut self,
        current: impl Fn() -> Headers + Send + Sync + 'static,
    ) -> Self {
        self.trace_context = TraceContext::new(current);
        self
    }

    /// Enqueues one message and returns its id. One round trip, or three if it is the transaction's
    /// first write.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] when the message breaks a limit: nothing was written, and the
    /// transaction can continue. [`StoreError::Refused`] when there is no transaction. Any other
    /// error has aborted it.
    ///
    /// # Cancellation
    /// When the future is dropped the message may or may not be in the transaction: roll back.
    pub async fn enqueue(
        &self,
        tx: &mut PgConnection,
        message: Message,
    ) -> Result<Uuid, StoreError> {
        message.validate_within(self.payload_max(tx, message.payload.len()).await?)?;
        let message = self.trace_context.add_to(message)?;
        let is_open = self.check_connection(tx).await?;
        if !self.enqueue_one(tx, &message, is_open).await? {
            check_transaction(tx).await?;
            self.enqueue_one(tx, &message, true).await?;
        }
        Ok(message.id)
    }

    /// Enqueues many messages in order, and returns their ids. One round trip for each 10,000
    /// messages or 16 MiB.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`]; [`StoreError::Invalid`] comes before anything was written.
    pub async fn enqueue_all(
        &self,
        tx: &mut PgConnection,
        messages: impl IntoIterator<Item = Message>,
    ) -> Result<Vec<Uuid>, StoreError> {
        let messages: Vec<_> = messages.into_iter().collect();
        let largest = messages.iter().map(|m| m.payload.len()).max();
        let payload_max = self.payload_max(tx, largest.unwrap_or(0)).await?;
        let mut all = Vec::with_capacity(messages.len());
        for message in messages {
            message.validate_within(payload_max)?;
            all.push(self.trace_context.add_to(message)?);
        }
        let mut is_open = self.check_connection(tx).await?;
        let mut ids = Vec::with_capacity(all.len());
        let mut rest = &all[..];
        while !rest.is_empty() {
            let (batch, behind) = rest.split_at(batch_len(rest));
            match self.enqueue_batch(tx, batch, is_open).await? {
                Some(mut written) => {
                    ids.append(&mut written);
                    rest = behind;
                }
                None => {
                    check_transaction(tx).await?;
                    is_open = true;
                }
            }
        }
        Ok(ids)
    }

    /// Sends a `NOTIFY` that wakes relays whose `relay.poll_idle` exceeds 1 s: at commit, or
    /// immediately outside a transaction. Use it only for infrequent messages, because PostgreSQL
    /// serializes the commits of notifying transactions.
    ///
    /// # Errors
    /// Any database error, such as [`StoreError::Outage`]. It aborts an open transaction.
    pub async fn ring(&self, connection: &mut PgConnection) -> Result<(), StoreError> {
        let ring = AssertSqlSafe(wake_up::notify_sql(&self.statements, &self.schema));
        connection.execute(ring).await.or_store("ring")?;
        Ok(())
    }

    /// Returns whether the server has confirmed the transaction. sqlx's flag cannot: it misses a
    /// `BEGIN`, `COMMIT` or `ROLLBACK` that was sent as a statement.
    pub(crate) async fn check_connection(&self, tx: &mut PgConnection) -> Result<bool, StoreError> {
        let in_doubt = !tx.is_in_transaction();
        if in_doubt {
            check_transaction(tx).await?;
        }
        let detected = pooler::detect(self.statements.stateless(), tx).await;
        detected.or_store("enqueue").map(|()| in_doubt)
    }

    /// Returns false, and writes nothing, unless `is_open` or the transaction has written before.
    async fn enqueue_one(
        &self,
        tx: &mut PgConnection,
        message: &Message,
        is_open: bool,
    ) -> Result<bool, StoreError> {
        let done = self
            .statements
            .query(ENQUEUE)
            .bind(message.id)
            .bind(&message.topic)
            .bind(&message.key)
            .bind(&message.payload[..])
            .bind(&message.content_type)
            .bind(headers(message).map(sqlx::types::Json))
            .bind(message.deliver_after)
            .bind(message.expires_at)
            .bind(is_open)
            .execute(tx)
            .await
            .or_store("enqueue")?;
        Ok(done.rows_affected() > 0)
    }

    /// Returns `None` where [`Self::enqueue_one`] returns false.
    async fn enqueue_batch(
        &self,
        tx: &mut PgConnection,
        batch: &[Message],
        is_open: bool,
    ) -> Result<Option<Vec<Uuid>>, StoreError> {
        let row = self
            .statements
            .query(ENQUEUE_MANY)
            .bind(batch.iter().map(|m| m.topic.as_str()).collect::<Vec<_>>())
            .bind(batch.iter().map(|m| &m.payload[..]).collect::<Vec<_>>())
            .bind(
                batch
                    .iter()
                    .map(|m| m.content_type.as_str())
                    .collect::<Vec<_>>(),
            )
            .bind(batch.iter().map(|m| m.key.as_deref()).collect::<Vec<_>>())
            .bind(
                batch
                    .iter()
                    .map(|m| headers(m).map(as_json))
                    .collect::<Vec<_>>(),
            )
            .bind(batch.iter().map(|m| m.deliver_after).collect::<Vec<_>>())
            .bind(batch.iter().map(|m| m.expires_at).collect::<Vec<_>>())
            .bind(batch.iter().map(|m| m.id).collect::<Vec<_>>())
            .bind(is_open)
            .fetch_optional(tx)
            .await
            .or_store("enqueue")?;
        let ids = row.map(|row| row.try_get(0)).transpose();
        ids.or_store("enqueue")
    }
}

/// Rejects a connection that is in no transaction, where the message would be committed at once.
pub(crate) async fn check_transaction(tx: &mut PgConnection) -> Result<(), StoreError> {
    const POINT: &str = "savepoint outbox_enqueue; release savepoint outbox_enqueue";
    const NO_ACTIVE_SQL_TRANSACTION: &str = "25P01";
    match sqlx::raw_sql(POINT).execute(tx).await {
        Err(sqlx::Error::Database(e)) if e.code().as_deref() == Some(NO_ACTIVE_SQL_TRANSACTION) => {
            Err(StoreError::Refused {
                problem:
                    "enqueue was called outside of a transaction: the message would be sent even \
                     if the business write failed"
                        .to_owned(),
                cure: "begin with pool.begin() and enqueue inside it".to_owned(),
            })
        }
        point => point.map(drop).or_store("enqueue"),
    }
}

/// Returns `None` if the message has no headers.
pub(crate) fn headers(message: &Message) -> Option<&Headers> {
    (!message.headers.is_empty()).then_some(&message.headers)
}

fn as_json(headers: &Headers) -> String {
    serde_json::json!(headers).to_string()
}

/// How many of the first messages go into one call: at least one.
fn batch_len(messages: &[Message]) -> usize {
    let mut bytes = 0;
    let fit = messages
        .iter()
        .take(BATCH_MESSAGES_MAX)
        .take_while(|message| {
            bytes += message.payload.len();
            bytes <= BATCH_BYTES_MAX
        });
    fit.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_ends_at_its_bytes_or_its_messages_and_holds_at_least_one() {
        let of = |count: usize, bytes: usize| vec![Message::bytes("t", vec![0; bytes]); count];
        assert_eq!(batch_len(&of(10_001, 0)), BATCH_MESSAGES_MAX);
        assert_eq!(batch_len(&of(17, 1 << 20)), 16);
        assert_eq!(batch_len(&of(1, 17 << 20)), 1);
    }
}
