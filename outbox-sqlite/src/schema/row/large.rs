//! Payloads above 1 MiB, which are read after their list.
//!
//! SQLite's thread reads up to [`ROW_BUFFER`] rows ahead of the task that ends a list at its byte
//! limit. So a statement returns only the length of a large payload.
//!
//! [`ROW_BUFFER`]: crate::limits::ROW_BUFFER

use outbox_core::store_rules::PageFill;
use outbox_core::{PageLimit, Pending, Seq, StoreError};
use sqlx::sqlite::SqliteRow;
use sqlx::{Row, SqliteConnection, TypeInfo, ValueRef};

use super::PAYLOAD;
use crate::error::{failed, other};

const CONTEXT: &str = "read a large payload";

/// A message's payload, or its length if it is large.
macro_rules! small_payload {
    () => {
        "iif(length(m.payload) > 1048576, length(m.payload), m.payload)"
    };
}
pub(crate) use small_payload;

/// Returns the length of the payload that [`small_payload`] has left out of `row`.
pub(super) fn omitted(row: &SqliteRow) -> Option<usize> {
    let is_length = row.try_get_raw(PAYLOAD).ok()?.type_info().name() == "INTEGER";
    is_length.then(|| row.get::<u32, _>(PAYLOAD) as usize)
}

/// A list of messages that is being read, with the payloads that it still lacks.
pub(crate) struct Listing {
    fill: PageFill,
    omitted: Vec<(Seq, usize)>,
}

impl Listing {
    pub(crate) fn new(limit: PageLimit) -> Self {
        Self {
            fill: PageFill::new(limit),
            omitted: Vec::new(),
        }
    }

    /// Returns the statement's `LIMIT`.
    pub(crate) fn rows_to_read(&self) -> i64 {
        self.fill.rows_to_read()
    }

    /// Returns whether `row` belongs to the list. `message` is `None` for another destination's.
    pub(crate) fn takes(&mut self, row: &SqliteRow, message: Option<&Pending>) -> bool {
        let Some(message) = message else {
            return self.fill.takes(0);
        };
        let omitted = omitted(row);
        let fits = self.fill.takes(message.size() + omitted.unwrap_or(0));
        let omitted = omitted.filter(|_| fits);
        self.omitted.extend(omitted.map(|len| (message.seq, len)));
        fits
    }

    /// Reads the payloads that `messages`, the list in its order, lack.
    pub(crate) async fn complete<'a>(
        self,
        connection: &mut SqliteConnection,
        mut messages: impl Iterator<Item = &'a mut Pending>,
    ) -> Result<(), StoreError> {
        const READ: &str =
            "SELECT payload FROM outbox_message WHERE seq = ? AND length(payload) = ?";
        for (seq, len) in self.omitted {
            let read = sqlx::query_scalar::<_, Vec<u8>>(READ);
            let read = read.bind(seq).bind(len as u32);
            let payload = read.fetch_optional(&mut *connection).await;
            let payload = payload.map_err(|e| failed(CONTEXT, e))?;
            let message = messages.find(|message| message.seq == seq);
            let Some((message, payload)) = message.zip(payload) else {
                return Err(other(CONTEXT, format!("seq {seq} has changed meanwhile")));
            };
            message.payload = payload.into();
        }
        Ok(())
    }
}
