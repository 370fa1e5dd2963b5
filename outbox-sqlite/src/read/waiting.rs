//! Messages that wait: parked ones with a delivery record, the followers of a marker, and edits.

use bytes::Bytes;
use futures_util::TryStreamExt;
use outbox_core::store_rules::Interner;
use outbox_core::{KeyRef, PageLimit, Parked, Seq, StoreError, Waiting};
use sqlx::{AssertSqlSafe, SqliteConnection};

use crate::error::failed;
use crate::limits::MARKER_SCAN_SEQS;
use crate::schema::row::{
    Listing, delivery_columns, get, headers, message_columns, pending, small_payload, with_record,
};

/// The followers of a key from a seq on that have no row of their own.
fn followers_sql(covered: &str) -> AssertSqlSafe<String> {
    AssertSqlSafe(format!(
        "SELECT {}, {} FROM outbox_message m \
         WHERE m.seq >= ?2 AND m.seq <= ?3 AND m.topic = ?4 AND m.key = ?5 AND {covered} \
         AND NOT EXISTS (SELECT 1 FROM outbox_delivery d WHERE d.destination = ?1 AND d.seq = m.seq) \
         ORDER BY m.seq LIMIT ?6",
        message_columns!(),
        small_payload!()
    ))
}

/// Parked rows of a key.
const PARKED: &str = concat!(
    "SELECT ",
    message_columns!(),
    ", ",
    small_payload!(),
    ", ",
    delivery_columns!(),
    " FROM outbox_delivery d JOIN outbox_message m ON m.seq = d.seq \
     WHERE d.destination = ?1 AND d.topic = ?2 AND d.key = ?3 AND d.state = 'parked' \
     ORDER BY d.seq LIMIT ?4"
);

const MARKER: &str =
    "SELECT from_seq FROM outbox_parked_key WHERE destination = ? AND topic = ? AND key = ?";

/// The first parked rows of `key`.
pub(crate) async fn parked_rows(
    tx: &mut SqliteConnection,
    destination: &str,
    key: &KeyRef,
    limit: PageLimit,
    strings: &mut Interner,
) -> Result<Parked, StoreError> {
    let (mut parked, mut filling) = (Parked::default(), Listing::new(limit));
    let mut rows = sqlx::query(PARKED)
        .bind(destination.to_owned())
        .bind(key.topic.to_string())
        .bind(key.key.to_string())
        .bind(filling.rows_to_read())
        .fetch(&mut *tx);
    while let Some(row) = rows
        .try_next()
        .await
        .map_err(|e| failed("read parked messages", e))?
    {
        let (message, _) = with_record(&row, strings)?;
        if !filling.takes(&row, Some(&message)) {
            parked.more = true;
            break;
        }
        parked.messages.push(message);
    }
    drop(rows);
    filling.complete(tx, parked.messages.iter_mut()).await?;
    Ok(parked)
}

/// From which seq on the messages of `key` are parked without a row.
pub(crate) async fn marker(
    tx: &mut SqliteConnection,
    destination: &str,
    key: &KeyRef,
) -> Result<Option<Seq>, StoreError> {
    let row = sqlx::query(MARKER)
        .bind(destination.to_owned())
        .bind(key.topic.to_string())
        .bind(key.key.to_string())
        .fetch_optional(tx)
        .await;
    let row = row.map_err(|e| failed("read the marker", e))?;
    row.map(|row| get(&row, 0)).transpose()
}

/// Where to find a marker's followers: the later messages of its key.
pub(crate) struct FollowerRange<'a> {
    pub(crate) destination: &'a str,
    pub(crate) key: &'a KeyRef,
    pub(crate) covered: &'a str,
    pub(crate) from: Seq,
    /// The session's read position.
    pub(crate) to: Seq,
}

/// Reads the followers of a marker from a bounded range of the message table.
pub(crate) async fn followers(
    tx: &mut SqliteConnection,
    range: FollowerRange<'_>,
    limit: PageLimit,
    strings: &mut Interner,
) -> Result<Parked, StoreError> {
    let end = range
        .to
        .min(range.from.saturating_add(MARKER_SCAN_SEQS - 1));
    let mut parked = Parked {
        through: Some(end.max(range.from - 1)),
        more: end < range.to,
        ..Parked::default()
    };
    let mut filling = Listing::new(limit);
    let mut rows = sqlx::query(followers_sql(range.covered))
        .bind(range.destination.to_owned())
        .bind(range.from)
        .bind(end)
        .bind(range.key.topic.to_string())
        .bind(range.key.key.to_string())
        .bind(filling.rows_to_read())
        .fetch(&mut *tx);
    while let Some(row) = rows
        .try_next()
        .await
        .map_err(|e| failed("read a parked key's later messages", e))?
    {
        let message = pending(&row, strings)?;
        if !filling.takes(&row, Some(&message)) {
            // Whatever lies between the last that fits and this one is not a follower.
            parked.through = Some(message.seq - 1);
            parked.more = true;
            break;
        }
        parked.messages.push(message);
    }
    drop(rows);
    filling.complete(tx, parked.messages.iter_mut()).await?;
    Ok(parked)
}

/// Replaces the payload and headers of each due message that an operator has edited.
pub(crate) async fn apply_edits(
    connection: &mut SqliteConnection,
    destination: &str,
    due: &mut [Waiting],
) -> Result<(), StoreError> {
    const CONTEXT: &str = "edit messages";
    const EDITED: &str = "SELECT e.payload, e.headers FROM outbox_edited e \
         WHERE e.destination = ?1 AND e.seq = ?2";
    const ANY: &str = "SELECT EXISTS (SELECT 1 FROM outbox_edited WHERE destination = ?)";
    if due.is_empty() {
        return Ok(());
    }
    let any = sqlx::query(ANY).bind(destination.to_owned());
    let any = any.fetch_one(&mut *connection).await;
    if !get::<bool>(&any.map_err(|e| failed(CONTEXT, e))?, 0)? {
        return Ok(());
    }
    for waiting in due {
        let message = &mut waiting.message;
        let edited = sqlx::query(EDITED).bind(destination.to_owned());
        let edited = edited.bind(message.seq).fetch_optional(&mut *connection);
        if let Some(row) = edited.await.map_err(|e| failed(CONTEXT, e))? {
            message.payload = Bytes::copy_from_slice(get(&row, 0)?);
            message.headers = Some(headers(get(&row, 1)?)?.into());
        }
    }
    Ok(())
}
