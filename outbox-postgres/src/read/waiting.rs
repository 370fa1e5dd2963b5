//! Reads the messages that have a delivery record or follow a marker, and operators' requests.
//!
//! Rows are read first and their messages fetched by constant seqs, so that only the partitions
//! they lie in are opened.

use std::collections::{BTreeMap, HashSet};

use chrono::{DateTime, Utc};
use outbox_core::{
    DeliveryState, Due, Exception, Headers, KeyRef, PageLimit, Parked, Pending, Request,
    RequestAction, Requested, Seq, StoreError, Waiting, limits,
};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, PgConnection, Row};

use super::page::rows::{MessageRow, copy_rows};
use super::page::statement::{copy_seqs, heads_of_seqs, lengths_of_key, lengths_of_seqs};
use super::session::PostgresSession;
use crate::error::{OrStoreError, corrupt};
use crate::sql::{DUE, EDITED, PARKED, PARKED_ROWS, REQUESTED, REQUESTS};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_postgres::session_waiting";

/// The most seqs in one scan after a marker. It filters by key, which has no index.
const MARKER_SCAN_SEQS: Seq = 250_000;

/// Most messages of all requests handed out at once.
const REQUESTED_MAX: usize = outbox_core::limits::REQUEST_MESSAGES_MAX;

/// Returns the records with a next attempt from the session's floor on, and one more than `limit`.
async fn scan_due(
    session: &mut PostgresSession,
    limit: PageLimit,
) -> Result<Vec<WaitingRow>, StoreError> {
    let (from_time, from_seq) = session.due_floor.start();
    let rows = session
        .store
        .query(DUE)
        .bind(&session.lease.destination)
        .bind(i64::try_from(limit.rows.max(1)).unwrap_or(i64::MAX - 1) + 1)
        .bind(from_time)
        .bind(from_seq)
        .fetch_all(&mut *session.connection)
        .await
        .or_store("read due messages")?;
    rows.iter().map(WaitingRow::read).collect()
}

/// Messages that are due at `now`, earliest first.
pub(crate) async fn due(
    session: &mut PostgresSession,
    now: DateTime<Utc>,
    limit: PageLimit,
) -> Result<Due, StoreError> {
    let mut rows = scan_due(session, limit).await?;
    // After an empty result the relay stops asking, so no later scan would start at the front.
    if rows.is_empty() && session.due_floor.reset() {
        rows = scan_due(session, limit).await?;
    }
    if let Some(first) = rows.first() {
        session.due_floor.found((first.next_attempt, first.seq));
    }
    let due = rows
        .iter()
        .take_while(|row| row.next_attempt <= now)
        .take(limit.rows.max(1));
    let seqs: Vec<Seq> = due.map(|row| row.seq).collect();
    let (mut messages, taken) = fetch(session, &seqs, limit.bytes).await?;
    let edited = rows[..taken].iter().filter(|row| row.edited);
    let edited: Vec<Seq> = edited.map(|row| row.seq).collect();
    if !edited.is_empty() {
        apply_edits(session, edited, &mut messages).await?;
    }
    let next = rows.get(taken).map(|row| row.next_attempt);
    let messages = rows[..taken].iter().filter_map(|row| {
        let mut message = messages.remove(&row.seq)?;
        message.attempts = row.attempts;
        message.redelivery = row.redelivery;
        Some(Waiting {
            message,
            state: row.state,
            blocks_key: row.blocks_key,
        })
    });
    Ok(Due {
        messages: messages.collect(),
        next,
    })
}

/// Replaces the committed payloads and headers with operators' edits.
async fn apply_edits(
    session: &mut PostgresSession,
    seqs: Vec<Seq>,
    messages: &mut BTreeMap<Seq, Pending>,
) -> Result<(), StoreError> {
    let doing = "read message edits";
    let edited = session.store.query(EDITED);
    let edited = edited.bind(&session.lease.destination).bind(seqs);
    let rows = edited.fetch_all(&mut *session.connection).await;
    for row in rows.or_store(doing)? {
        if let Some(message) = messages.get_mut(&row.get::<Seq, _>(0)) {
            message.payload = row.try_get::<Vec<u8>, _>(1).or_store(doing)?.into();
            let headers: Json<Headers> = row.try_get(2).or_store(doing)?;
            message.headers = Some(headers.0.into());
        }
    }
    Ok(())
}

struct WaitingRow {
    seq: Seq,
    state: DeliveryState,
    attempts: u32,
    redelivery: u32,
    blocks_key: bool,
    next_attempt: DateTime<Utc>,
    edited: bool,
}

impl WaitingRow {
    fn read(row: &PgRow) -> Result<Self, StoreError> {
        Ok(Self {
            seq: row.get(0),
            state: state(row.get(1))?,
            attempts: row.get::<i32, _>(2).unsigned_abs(),
            redelivery: row.get::<i32, _>(3).unsigned_abs(),
            blocks_key: row.get(4),
            next_attempt: row.get(5),
            edited: row.get(6),
        })
    }
}

fn state(word: &str) -> Result<DeliveryState, StoreError> {
    DeliveryState::from_word(word)
        .ok_or_else(|| corrupt("read a delivery record", format!("unknown state {word:?}")))
}

/// Returns a key's first parked messages: those with delivery records, or else those after its
/// marker.
pub(crate) async fn parked(
    session: &mut PostgresSession,
    key: &KeyRef,
    limit: PageLimit,
) -> Result<Parked, StoreError> {
    let rows_max = limit.rows.max(1);
    let rows = session
        .store
        .query(PARKED)
        .bind(&session.lease.destination)
        .bind(&*key.topic)
        .bind(&*key.key)
        .bind(i64::try_from(rows_max).unwrap_or(i64::MAX - 1) + 1)
        .fetch_all(&mut *session.connection)
        .await
        .or_store("read a key's parked messages")?;
    let marker: Option<Seq> = rows.iter().find_map(|row| row.get(3));
    let rows: Vec<ParkedRow> = rows
        .iter()
        .filter_map(|row| Some((row.get::<Option<Seq>, _>(0)?, row.get(1), row.get(2))))
        .collect();
    if rows.is_empty() {
        return match marker {
            Some(from) => after_marker(session, key, from, limit).await,
            None => Ok(Parked::default()),
        };
    }
    let first = &rows[..rows.len().min(rows_max)];
    let (messages, taken) = fetch_parked(session, first, limit.bytes).await?;
    Ok(Parked {
        messages,
        through: None,
        more: taken < rows.len() || marker.is_some(),
    })
}

/// The first parked rows of several keys. Each key gets an equal part of the limit's rows.
pub(crate) async fn parked_rows(
    session: &mut PostgresSession,
    keys: &[KeyRef],
    limit: PageLimit,
) -> Result<Vec<Pending>, StoreError> {
    let keys = &keys[..keys.len().min(limit.rows)];
    let each = limit.rows / keys.len().max(1);
    let rows = session
        .store
        .query(PARKED_ROWS)
        .bind(&session.lease.destination)
        .bind(keys.iter().map(|key| &*key.topic).collect::<Vec<_>>())
        .bind(keys.iter().map(|key| &*key.key).collect::<Vec<_>>())
        .bind(i64::try_from(each).unwrap_or(i64::MAX))
        .fetch_all(&mut *session.connection)
        .await
        .or_store("read parked messages")?;
    let rows = rows.iter().map(|row| (row.get(0), row.get(1), row.get(2)));
    let rows: Vec<ParkedRow> = rows.collect();
    Ok(fetch_parked(session, &rows, limit.bytes).await?.0)
}

/// Seq, attempts and redelivery number.
type ParkedRow = (Seq, i32, i32);

/// Like [`fetch`], in the order of `rows`.
async fn fetch_parked(
    session: &mut PostgresSession,
    rows: &[ParkedRow],
    bytes: usize,
) -> Result<(Vec<Pending>, usize), StoreError> {
    let seqs: Vec<Seq> = rows.iter().map(|row| row.0).collect();
    let (mut messages, taken) = fetch(session, &seqs, bytes).await?;
    let parked = rows[..taken]
        .iter()
        .filter_map(|&(seq, attempts, redelivery)| {
            let mut message = messages.remove(&seq)?;
            message.attempts = attempts.unsigned_abs();
            message.redelivery = redelivery.unsigned_abs();
            Some(message)
        });
    Ok((parked.collect(), taken))
}

/// Re-reads a key's messages after its marker, one range at a time. Rows that committed since the
/// last page are left to the next page, which waits until they are durable and would otherwise
/// duplicate them.
async fn after_marker(
    session: &mut PostgresSession,
    key: &KeyRef,
    from: Seq,
    limit: PageLimit,
) -> Result<Parked, StoreError> {
    let rows_max = limit.rows.max(1);
    let end = session
        .reading
        .position()
        .min(from.saturating_add(MARKER_SCAN_SEQS - 1));
    let Some(unread) = session.reading.unread((from, end)) else {
        return Ok(Parked {
            through: Some(from - 1),
            more: true,
            ..Parked::default()
        });
    };
    let sql = lengths_of_key(
        session.store.schema(),
        &session.lease.destination,
        key,
        (from, end),
        &unread,
        rows_max,
    );
    let found = lengths(&mut session.connection, sql).await?;
    let ours: Vec<(Seq, usize)> = found
        .iter()
        .copied()
        .filter(|&(seq, _)| session.routes.ours(seq, &key.topic))
        .collect();
    let taken = within(&ours, limit.bytes);
    let seqs: Vec<Seq> = ours[..taken].iter().map(|&(seq, _)| seq).collect();
    let messages = fetch_all(session, &seqs).await?;
    let through = if taken < ours.len() {
        ours[taken - 1].0
    } else if found.len() >= rows_max {
        found.last().map_or(end, |&(seq, _)| seq)
    } else {
        end.max(from - 1)
    };
    Ok(Parked {
        messages: messages.into_values().collect(),
        through: Some(through),
        more: through < session.reading.position(),
    })
}

/// Returns the open requests, with the delivery records of their messages.
pub(crate) async fn requests(session: &mut PostgresSession) -> Result<Vec<Request>, StoreError> {
    let doing = "read operator requests";
    let rows = session
        .store
        .query(REQUESTS)
        .bind(&session.lease.destination)
        .fetch_all(&mut *session.connection)
        .await
        .or_store(doing)?;
    let mut requests = Vec::new();
    let mut messages = 0;
    for row in &rows {
        let (id, word, seqs): (i64, &str, Vec<Seq>) = (row.get(0), row.get(1), row.get(2));
        messages += seqs.len();
        if messages > REQUESTED_MAX && !requests.is_empty() {
            break;
        }
        let action = RequestAction::from_word(word)
            .ok_or_else(|| corrupt(doing, format!("unknown action {word:?}")))?;
        let (mut messages, with_due_time) = requested(session, &seqs).await?;
        if row.get(4) {
            messages.retain(Requested::is_unsent);
        }
        let mut request = Request {
            id,
            action,
            messages,
            rate: row.get::<Option<i32>, _>(3).map(i32::unsigned_abs),
        };
        request.mark_sent(&with_due_time, session.cursor);
        requests.push(request);
    }
    Ok(requests)
}

/// Returns the retained messages of one request, and the seqs of those with a due time.
async fn requested(
    session: &mut PostgresSession,
    seqs: &[Seq],
) -> Result<(Vec<Requested>, HashSet<Seq>), StoreError> {
    let doing = "read operator requests";
    let sql = heads_of_seqs(session.store.schema(), seqs);
    let heads = sqlx::query(AssertSqlSafe(sql))
        .persistent(false)
        .fetch_all(&mut *session.connection)
        .await
        .or_store(doing)?;
    let column = |at: usize| {
        heads
            .iter()
            .map(|row| lossy_text(row, at))
            .collect::<Vec<_>>()
    };
    let seqs: Vec<Seq> = heads.iter().map(|row| row.get(0)).collect();
    let rows = session
        .store
        .query(REQUESTED)
        .bind(&session.lease.destination)
        .bind(seqs)
        .bind(column(1))
        .bind(column(2))
        .fetch_all(&mut *session.connection)
        .await
        .or_store(doing)?;
    let messages = rows.iter().map(read_requested).collect::<Result<_, _>>()?;
    let with_due_time = heads.iter().filter(|row| row.get("has_due_time"));
    Ok((messages, with_due_time.map(|row| row.get(0)).collect()))
}

/// Converts a column to text lossily, because a `SQL_ASCII` database accepts any bytes.
fn lossy_text(row: &PgRow, at: usize) -> Option<String> {
    let bytes = row.try_get_raw(at).ok()?.as_bytes().ok()?;
    Some(String::from_utf8_lossy(bytes).into_owned())
}

fn read_requested(row: &PgRow) -> Result<Requested, StoreError> {
    let seq: Seq = row.get(0);
    let topic: std::sync::Arc<str> = row.get::<&str, _>(1).into();
    let key: Option<std::sync::Arc<str>> = row.get::<Option<&str>, _>(2).map(Into::into);
    let exception = match row.get::<Option<&str>, _>(3) {
        None => None,
        Some(word) => Some(Exception {
            seq,
            topic: topic.clone(),
            key: key.clone(),
            state: state(word)?,
            attempts: row.get::<i32, _>(4).unsigned_abs(),
            next_attempt: row.get(5),
            last_error: row.get(6),
            redelivery: row.get::<i32, _>(7).unsigned_abs(),
            blocks_key: row.get(8),
        }),
    };
    Ok(Requested {
        seq,
        topic,
        key,
        exception,
    })
}

/// The messages of the first of `seqs` that fit into `bytes` (one always does), and how many
/// of `seqs` those are. A message that is not retained any more is left out, and reported.
async fn fetch(
    session: &mut PostgresSession,
    seqs: &[Seq],
    bytes: usize,
) -> Result<(BTreeMap<Seq, Pending>, usize), StoreError> {
    let mut taken = seqs.len();
    if seqs.len() > 1 && seqs.len().saturating_mul(limits::PAYLOAD_BYTES_CEILING) > bytes {
        let sql = lengths_of_seqs(session.store.schema(), seqs);
        let known: BTreeMap<Seq, usize> = lengths(&mut session.connection, sql)
            .await?
            .into_iter()
            .collect();
        let in_order: Vec<(Seq, usize)> = seqs
            .iter()
            .map(|seq| (*seq, known.get(seq).copied().unwrap_or(0)))
            .collect();
        taken = within(&in_order, bytes);
    }
    let messages = fetch_all(session, &seqs[..taken]).await?;
    if let Some(seq) = seqs[..taken].iter().find(|seq| !messages.contains_key(seq)) {
        tracing::error!(
            target: LOGGER,
            destination = session.lease.destination,
            seq,
            "a delivery record refers to a message that is no longer retained. Hint: discard it"
        );
    }
    Ok((messages, taken))
}

/// How many of the first fit into `bytes`: at least one.
fn within(lengths: &[(Seq, usize)], bytes: usize) -> usize {
    let mut total = 0usize;
    let fit = lengths.iter().take_while(|(_, length)| {
        total = total.saturating_add(*length);
        total <= bytes
    });
    fit.count().max(1).min(lengths.len())
}

async fn lengths(
    connection: &mut PgConnection,
    sql: String,
) -> Result<Vec<(Seq, usize)>, StoreError> {
    let rows = sqlx::query(AssertSqlSafe(sql))
        .persistent(false)
        .fetch_all(connection)
        .await
        .or_store("read message sizes")?;
    Ok(rows
        .iter()
        .map(|row| {
            (
                row.get(0),
                usize::try_from(row.get::<i32, _>(1)).unwrap_or(0),
            )
        })
        .collect())
}

/// The messages of `seqs`, as far as they are retained.
async fn fetch_all(
    session: &mut PostgresSession,
    seqs: &[Seq],
) -> Result<BTreeMap<Seq, Pending>, StoreError> {
    let mut messages = BTreeMap::new();
    if seqs.is_empty() {
        return Ok(messages);
    }
    let copy = copy_seqs(session.store.schema(), seqs);
    let each = |row: MessageRow| {
        let seq = row.seq;
        if let Some(message) = row.into_pending(false) {
            messages.insert(seq, message);
        }
    };
    copy_rows(&mut session.connection, &copy, &mut session.interner, each).await?;
    Ok(messages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_least_one_message_is_taken_however_large() {
        assert_eq!(within(&[(1, 100), (2, 1)], 10), 1);
        assert_eq!(within(&[(1, 4), (2, 6), (3, 1)], 10), 2);
        assert_eq!(within(&[], 10), 0);
    }
}
