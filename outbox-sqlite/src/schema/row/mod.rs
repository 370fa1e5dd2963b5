//! Rows to types and back. Times are microseconds since 1970, ids 16 bytes.

mod large;

use std::borrow::Cow;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use outbox_core::store_rules::{Interner, MessageRow};
use outbox_core::{DeliveryState, Exception, Headers, Pending, StoreError};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use crate::error::{corrupt, failed};

pub(crate) use large::{Listing, small_payload};

/// The column of a message's payload, after [`message_columns`].
const PAYLOAD: usize = 9;

/// The columns that [`pending`] reads, in order. The caller appends the payload, because it may be
/// an expression.
macro_rules! message_columns {
    () => {
        "m.seq, m.id, m.topic, m.key, m.content_type, m.headers, m.created_at, m.deliver_after, \
         m.expires_at"
    };
}
pub(crate) use message_columns;

/// The columns that [`exception`] reads.
macro_rules! delivery_columns {
    () => {
        "d.seq, d.topic, d.key, d.state, d.attempts, d.next_attempt, d.last_error, d.redelivery, \
         d.blocks_key"
    };
}
pub(crate) use delivery_columns;

/// A time as it is stored.
pub(crate) fn to_micros(time: DateTime<Utc>) -> i64 {
    time.timestamp_micros()
}

/// A time as it was stored.
pub(crate) fn from_micros(micros: i64) -> Result<DateTime<Utc>, StoreError> {
    DateTime::from_timestamp_micros(micros).ok_or_else(|| corrupt("time", micros))
}

/// Now, as it is stored.
pub(crate) fn now() -> i64 {
    to_micros(Utc::now())
}

/// Column `at`.
pub(crate) fn get<'r, T>(row: &'r SqliteRow, at: usize) -> Result<T, StoreError>
where
    T: sqlx::Decode<'r, sqlx::Sqlite> + sqlx::Type<sqlx::Sqlite>,
{
    row.try_get(at).map_err(|e| failed("read a row", e))
}

fn get_time(row: &SqliteRow, at: usize) -> Result<Option<DateTime<Utc>>, StoreError> {
    get::<Option<i64>>(row, at)?.map(from_micros).transpose()
}

/// Reads a message from [`message_columns`] at column 0, and the payload after them.
pub(crate) fn pending(row: &SqliteRow, strings: &mut Interner) -> Result<Pending, StoreError> {
    let mut raw = MessageRow::default();
    (raw.seq, raw.id, raw.topic) = (get(row, 0)?, get(row, 1)?, get(row, 2)?);
    (raw.key, raw.content_type, raw.headers) = (get(row, 3)?, get(row, 4)?, get(row, 5)?);
    raw.times = [get(row, 6)?, get(row, 7)?, get(row, 8)?];
    if large::omitted(row).is_none() {
        raw.payload = get(row, PAYLOAD)?;
    }
    Ok(raw.decode(strings))
}

/// Reads column `at` as text, and replaces invalid UTF-8. SQLite accepts any bytes as text.
pub(crate) fn lossy_text(row: &SqliteRow, at: usize) -> Result<Option<Cow<'_, str>>, StoreError> {
    Ok(get::<Option<&[u8]>>(row, at)?.map(String::from_utf8_lossy))
}

/// A UUID stored as its 16 bytes.
pub(crate) fn uuid(row: &SqliteRow, at: usize) -> Result<Uuid, StoreError> {
    let bytes: &[u8] = get(row, at)?;
    Uuid::from_slice(bytes).map_err(|e| corrupt("id", e))
}

/// The state of column `at`.
pub(crate) fn state(row: &SqliteRow, at: usize) -> Result<DeliveryState, StoreError> {
    let word: &str = get(row, at)?;
    DeliveryState::from_word(word).ok_or_else(|| corrupt("state", word))
}

/// Reads [`delivery_columns`] from column `at` on. Returns `None` if they are null.
pub(crate) fn exception(row: &SqliteRow, at: usize) -> Result<Option<Exception>, StoreError> {
    let Some(seq) = get::<Option<i64>>(row, at)? else {
        return Ok(None);
    };
    Ok(Some(Exception {
        seq,
        topic: get::<&str>(row, at + 1)?.into(),
        key: get::<Option<&str>>(row, at + 2)?.map(Arc::from),
        state: state(row, at + 3)?,
        attempts: get(row, at + 4)?,
        next_attempt: get_time(row, at + 5)?,
        last_error: get(row, at + 6)?,
        redelivery: get(row, at + 7)?,
        blocks_key: get(row, at + 8)?,
    }))
}

/// The first column of a delivery record that follows a message and its payload.
pub(crate) const DELIVERY: usize = 10;

/// Reads a message, and the delivery record that follows it in the row.
pub(crate) fn with_record(
    row: &SqliteRow,
    strings: &mut Interner,
) -> Result<(Pending, Exception), StoreError> {
    let mut message = pending(row, strings)?;
    let found = exception(row, DELIVERY)?;
    let found = found.ok_or_else(|| corrupt("delivery record of seq", message.seq))?;
    message.attempts = found.attempts;
    message.redelivery = found.redelivery;
    Ok((message, found))
}

pub(crate) fn headers(text: &str) -> Result<Headers, StoreError> {
    serde_json::from_str(text).map_err(|_| corrupt("edited headers", text))
}

pub(crate) fn optional_id(bytes: Option<&[u8]>) -> Option<Uuid> {
    Uuid::from_slice(bytes?).ok()
}
