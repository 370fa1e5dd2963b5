//! Decodes rows of the text protocol.

use std::sync::Arc;

use chrono::{DateTime, NaiveDate, Utc};
use outbox_core::store_rules::{Interner, MessageRow};
use outbox_core::{DeliveryState, Exception, Pending, StoreError};
use sqlx::Row;
use sqlx::mysql::MySqlRow;
use uuid::Uuid;

use super::Sql;
use crate::error::{corrupt, failed};

/// The columns that [`pending`] reads between the seq, and the headers and payload.
pub(crate) const MESSAGE: Sql = Sql::fixed(
    "m.id, m.topic, m.message_key, m.content_type, m.created_at, m.deliver_after, m.expires_at",
);

/// The payload's column for [`pending`].
pub(crate) const PAYLOAD: usize = 9;

/// The columns that [`exception`] reads.
pub(crate) const DELIVERY: Sql = Sql::fixed(
    "d.seq, d.topic, d.message_key, d.state, d.attempts, d.next_attempt, d.last_error, \
     d.redelivery, d.blocks_key",
);

/// A value that one column holds.
pub(crate) trait Column: Sized + Send {
    /// Returns `None` if the bytes are no such value.
    fn parse(bytes: &[u8]) -> Option<Self>;

    /// Returns the value for NULL, if there is one.
    fn null() -> Option<Self> {
        None
    }
}

macro_rules! parsed {
    ($($type:ty),*) => {$(
        impl Column for $type {
            fn parse(bytes: &[u8]) -> Option<Self> {
                std::str::from_utf8(bytes).ok()?.parse().ok()
            }
        }
    )*};
}
parsed!(i32, u32, i64, u64, f64);

impl Column for bool {
    fn parse(bytes: &[u8]) -> Option<Self> {
        Some(bytes != b"0")
    }
}

impl Column for Vec<u8> {
    fn parse(bytes: &[u8]) -> Option<Self> {
        Some(bytes.to_vec())
    }
}

impl Column for String {
    fn parse(bytes: &[u8]) -> Option<Self> {
        Some(String::from_utf8_lossy(bytes).into_owned())
    }
}

impl Column for Arc<str> {
    fn parse(bytes: &[u8]) -> Option<Self> {
        Some(String::from_utf8_lossy(bytes).into())
    }
}

impl Column for Uuid {
    fn parse(bytes: &[u8]) -> Option<Self> {
        Uuid::from_slice(bytes).ok()
    }
}

impl Column for DeliveryState {
    fn parse(bytes: &[u8]) -> Option<Self> {
        Self::from_word(std::str::from_utf8(bytes).ok()?)
    }
}

/// `YYYY-MM-DD hh:mm:ss.ffffff`, by position: every message has one.
impl Column for DateTime<Utc> {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let part = |from: usize, to: usize| u32::parse(bytes.get(from..to)?);
        let date = NaiveDate::from_ymd_opt(part(0, 4)?.cast_signed(), part(5, 7)?, part(8, 10)?)?;
        let micros = part(20, 26).unwrap_or(0);
        let time = date.and_hms_micro_opt(part(11, 13)?, part(14, 16)?, part(17, 19)?, micros)?;
        Some(time.and_utc())
    }
}

impl<T: Column> Column for Option<T> {
    fn parse(bytes: &[u8]) -> Option<Self> {
        T::parse(bytes).map(Some)
    }

    fn null() -> Option<Self> {
        Some(None)
    }
}

/// What a whole row holds: one [`Column`], or a tuple of them.
pub(crate) trait Columns: Sized + Send {
    fn read(row: &MySqlRow) -> Result<Self, StoreError>;
}

impl<T: Column> Columns for T {
    fn read(row: &MySqlRow) -> Result<Self, StoreError> {
        get(row, 0)
    }
}

macro_rules! tuples {
    ($(($($type:ident $at:literal)*))*) => {$(
        impl<$($type: Column),*> Columns for ($($type,)*) {
            fn read(row: &MySqlRow) -> Result<Self, StoreError> {
                Ok(($(get::<$type>(row, $at)?,)*))
            }
        }
    )*};
}
tuples! {
    (A 0 B 1) (A 0 B 1 C 2) (A 0 B 1 C 2 D 3) (A 0 B 1 C 2 D 3 E 4) (A 0 B 1 C 2 D 3 E 4 F 5)
    (A 0 B 1 C 2 D 3 E 4 F 5 G 6)
}

pub(crate) fn bytes(row: &MySqlRow, at: usize) -> Result<Option<&[u8]>, StoreError> {
    row.try_get_unchecked(at)
        .map_err(|e| failed("read a row", e))
}

pub(crate) fn get<T: Column>(row: &MySqlRow, at: usize) -> Result<T, StoreError> {
    let value = bytes(row, at)?.map_or_else(T::null, T::parse);
    value.ok_or_else(|| corrupt(&format!("value in column {}", at + 1)))
}

/// Reads a time. A zero date, which a lax `sql_mode` accepts, counts as 1970.
pub(crate) fn time_or_epoch(row: &MySqlRow, at: usize) -> Result<DateTime<Utc>, StoreError> {
    Ok(bytes(row, at)?.and_then(Column::parse).unwrap_or_default())
}

/// Reads a message from its seq, [`MESSAGE`], its headers and its payload.
pub(crate) fn pending(row: &MySqlRow, strings: &mut Interner) -> Result<Pending, StoreError> {
    let required = |at| bytes(row, at).map(Option::unwrap_or_default);
    let micros =
        |text: &[u8]| DateTime::<Utc>::parse(text).map_or(i64::MAX, |t| t.timestamp_micros());
    let time = |at| bytes(row, at).map(|text| text.map(micros));
    let mut raw = MessageRow::default();
    (raw.seq, raw.id, raw.topic) = (get(row, 0)?, required(1)?, required(2)?);
    (raw.key, raw.content_type) = (bytes(row, 3)?, bytes(row, 4)?);
    raw.times = [time(5)?, time(6)?, time(7)?];
    (raw.headers, raw.payload) = (bytes(row, 8)?, required(PAYLOAD)?);
    Ok(raw.decode(strings))
}

/// Reads [`DELIVERY`] from column `at` on. Returns `None` if the columns are null.
pub(crate) fn exception(row: &MySqlRow, at: usize) -> Result<Option<Exception>, StoreError> {
    let Some(seq) = get(row, at)? else {
        return Ok(None);
    };
    Ok(Some(Exception {
        seq,
        topic: get(row, at + 1)?,
        key: get(row, at + 2)?,
        state: get(row, at + 3)?,
        attempts: get(row, at + 4)?,
        next_attempt: get(row, at + 5)?,
        last_error: get(row, at + 6)?,
        redelivery: get(row, at + 7)?,
        blocks_key: get(row, at + 8)?,
    }))
}

/// Reads a message, and the delivery record that follows it in the row.
pub(crate) fn with_record(
    row: &MySqlRow,
    strings: &mut Interner,
) -> Result<(Pending, Exception), StoreError> {
    let mut message = pending(row, strings)?;
    let record = exception(row, PAYLOAD + 1)?.ok_or_else(|| corrupt("delivery record"))?;
    (message.attempts, message.redelivery) = (record.attempts, record.redelivery);
    Ok((message, record))
}
