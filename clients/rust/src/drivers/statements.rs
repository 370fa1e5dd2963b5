//! The SQL that the tokio-postgres and Diesel modules share.
//!
//! Every parameter is text or bytea, so the drivers need no uuid, JSON or time features.

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_core::limits::{PAYLOAD_BYTES_CEILING, PAYLOAD_BYTES_MAX};
use outbox_core::{InvalidMessage, Message, TraceContext};
use uuid::Uuid;

use crate::drivers::schema::Schema;

/// Marks the transaction before a handler runs.
pub(crate) const MARK: &str = "savepoint outbox_once";

/// Fails if that transaction is aborted or has ended. `COMMIT` would report success in both cases.
pub(crate) const CHECK_MARK: &str = "release savepoint outbox_once";

/// Fails outside a transaction. These drivers do not notice a `COMMIT` that was sent as SQL.
#[cfg(any(feature = "tokio-postgres", feature = "diesel-async"))]
pub(crate) const CHECK_TRANSACTION: &str =
    "savepoint outbox_enqueue; release savepoint outbox_enqueue";

/// Makes a statement return no row and write nothing unless the transaction has written before.
/// That proves that it is open, without a round trip for [`CHECK_TRANSACTION`].
#[cfg(any(feature = "tokio-postgres", feature = "diesel-async"))]
pub(crate) fn after_write(select: &str) -> String {
    format!("{select} where pg_catalog.pg_current_xact_id_if_assigned() is not null")
}

/// Takes a function's signature, and returns a row if the role can call it. An older schema has no
/// `payload_limit`, and a failed call would abort the transaction.
pub(crate) const IS_CALLABLE: &str =
    "select where pg_catalog.has_function_privilege(pg_catalog.to_regprocedure($1), 'execute')";

/// Takes [`Batch::single`], or else [`Batch::payloads`] and then [`Batch::texts`].
pub(crate) fn enqueue(schema: &Schema, batch: &Batch) -> String {
    // For one message, the function for arrays costs the server almost twice as much.
    if batch.ids.len() == 1 {
        return enqueue_one(schema, batch);
    }
    format!(
        "select {schema}.enqueue_many_bytes($2::text[], $1::bytea[], $3::text[], $4::text[],
                    $5::text[]::jsonb[], $6::text[]::timestamptz[], $7::text[]::timestamptz[],
                    $8::text[]::uuid[])"
    )
}

/// An absent argument is a literal, because planning its expression would cost the server.
fn enqueue_one(schema: &Schema, batch: &Batch) -> String {
    let casts = [
        "",
        "",
        "",
        "::jsonb",
        "::timestamptz",
        "::timestamptz",
        "::uuid",
    ];
    let (mut arguments, mut number) = (Vec::new(), 1);
    for (text, cast) in batch.texts.iter().flatten().zip(casts) {
        number += usize::from(text.is_some());
        arguments.push(match text {
            Some(_) => format!("${number}{cast}"),
            None => "null".to_owned(),
        });
    }
    arguments.insert(1, "$1".to_owned());
    format!("select {schema}.enqueue_bytes({})", arguments.join(", "))
}

/// Takes a consumer name and a message id. Returns one row if the message is new, else none.
pub(crate) fn accept(schema: &Schema) -> String {
    format!("select 1 where {schema}.accept($1::text, $2::text::uuid)")
}

/// Validated messages, as one array for each field.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) ids: Vec<Uuid>,
    pub(crate) payloads: Vec<Vec<u8>>,
    /// One array for each text of [`columns`].
    pub(crate) texts: [Vec<Option<String>>; 7],
}

impl Batch {
    pub(crate) fn new(
        messages: impl IntoIterator<Item = Message>,
        trace_context: &TraceContext,
    ) -> Result<Self, InvalidMessage> {
        let mut batch = Self::default();
        for message in messages {
            message.validate_within(PAYLOAD_BYTES_CEILING)?;
            batch.ids.push(message.id);
            let (payload, texts) = columns(trace_context.add_to(message)?);
            for (column, text) in batch.texts.iter_mut().zip(texts) {
                column.push(text);
            }
            batch.payloads.push(payload);
        }
        Ok(batch)
    }

    /// Returns the payload and the texts that are present, if there is exactly one message.
    pub(crate) fn single(&self) -> Option<(&Vec<u8>, impl Iterator<Item = &String>)> {
        let [payload] = &self.payloads[..] else {
            return None;
        };
        Some((payload, self.texts.iter().flatten().flatten()))
    }

    /// Returns whether the store's own payload limit decides. The driver then reads it, because the
    /// server's rejection would abort the transaction.
    pub(crate) fn is_large(&self) -> bool {
        self.largest() > PAYLOAD_BYTES_MAX
    }

    pub(crate) fn check(&self, limit: usize) -> Result<(), InvalidMessage> {
        match self.largest() {
            bytes if bytes > limit => Err(InvalidMessage::TooLong {
                field: "payload",
                bytes,
                limit,
            }),
            _ => Ok(()),
        }
    }

    fn largest(&self) -> usize {
        self.payloads.iter().map(Vec::len).max().unwrap_or(0)
    }
}

/// Returns the payload, and the topic, content type, key, headers, `deliver_after`, `expires_at`
/// and id.
pub(crate) fn columns(message: Message) -> (Vec<u8>, [Option<String>; 7]) {
    let texts = [
        Some(message.topic),
        Some(message.content_type),
        message.key,
        (!message.headers.is_empty()).then(|| serde_json::json!(message.headers).to_string()),
        message.deliver_after.map(time),
        message.expires_at.map(time),
        Some(message.id.to_string()),
    ];
    (message.payload.into(), texts)
}

pub(crate) fn time(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Micros, true)
}

/// Defines a driver's `Outbox` with its settings.
macro_rules! define_outbox {
    () => {
        /// Enqueues, sets timers and accepts messages in your transaction. The role needs only
        /// `outbox_writer`, except to erase.
        ///
        /// The default uses the schema `outbox`. Cheap to clone.
        #[derive(Clone, Debug, Default)]
        pub struct Outbox {
            schema: $crate::drivers::schema::Schema,
            trace_context: outbox_core::TraceContext,
        }

        impl Outbox {
            /// Uses another schema than `outbox`.
            pub fn with_schema(schema: impl AsRef<str>) -> Self {
                Self {
                    schema: $crate::drivers::schema::Schema::new(schema.as_ref()),
                    trace_context: outbox_core::TraceContext::default(),
                }
            }

            /// Adds the headers that `current` returns to each message without a `traceparent`.
            #[must_use]
            pub fn with_trace_context(
                mut self,
                current: impl Fn() -> outbox_core::Headers + Send + Sync + 'static,
            ) -> Self {
                self.trace_context = outbox_core::TraceContext::new(current);
                self
            }
        }
    };
}
pub(crate) use define_outbox;
