//! Lists delivery records, and finds single messages by id.

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::store_rules::{exception_limit, exception_page};
use outbox_core::{
    DeliveryState, ExceptionFilter, ExceptionPage, ExceptionRow, Headers, MessageDetail, Seq,
    StoreError,
};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};
use uuid::Uuid;

use super::declare::last_seq;
use super::edit::edits;
use super::request::require_destination;
use crate::error::{OrStoreError, corrupt};
use crate::schema::admin_db::AdminDb;
use crate::sql::{ADMIN_EXCEPTIONS, ADMIN_MESSAGE, ADMIN_MESSAGE_STATUSES, ADMIN_SEQ_AT};

/// How much earlier a search by time starts: more than `created_at` and `seq` can differ in order.
const SEARCH_SLACK: TimeDelta = TimeDelta::seconds(10);

/// Most messages are enqueued within this time of their id's timestamp. In a busy table, that range
/// is searched first.
const ID_TIME_NEAR: TimeDelta = TimeDelta::seconds(15);

/// How far the time in a UUIDv7, taken by the enqueuing program's clock, is trusted. Outside of it
/// the whole message table is searched.
pub(super) const ID_TIME_SLACK: TimeDelta = TimeDelta::minutes(10);

/// Delivery rows and markers that match, by seq and destination.
pub(crate) async fn exceptions(
    db: &AdminDb<'_>,
    filter: &ExceptionFilter,
) -> Result<ExceptionPage, StoreError> {
    let context = "list delivery records";
    let mut tx = db.begin().await?;
    // An empty result for a mistyped destination would suggest that it has no failures.
    if let Some(wanted) = &filter.destination {
        require_destination(db, &mut tx, wanted).await?;
    }
    let rows = db
        .query(ADMIN_EXCEPTIONS)
        .bind(&filter.destination)
        .bind(filter.state.map(DeliveryState::as_str))
        .bind(filter.after.as_ref().map(|after| after.seq))
        .bind(
            filter
                .after
                .as_ref()
                .and_then(|after| after.destination.as_deref()),
        )
        // One extra row shows whether another page follows.
        .bind(exception_limit(filter) as i64 + 1)
        .fetch_all(&mut *tx)
        .await
        .or_store(context)?;
    tx.commit().await.or_store(context)?;
    let rows: Result<_, _> = rows.iter().map(exception).collect();
    Ok(exception_page(filter, rows?))
}

fn exception(row: &PgRow) -> Result<ExceptionRow, StoreError> {
    let context = "read a delivery record";
    let state: String = row.try_get(5).or_store(context)?;
    let state = DeliveryState::from_word(&state)
        .ok_or_else(|| corrupt(context, format!("unknown state {state:?}")))?;
    let read = || {
        Ok(ExceptionRow {
            destination: row.try_get(0)?,
            seq: row.try_get(1)?,
            // A record is listed even if its message is missing, which should never happen.
            id: row.try_get::<Option<_>, _>(2)?.unwrap_or(Uuid::nil()),
            topic: row.try_get(3)?,
            key: row.try_get(4)?,
            state,
            attempts: row.try_get::<i32, _>(6)?.unsigned_abs(),
            next_attempt: row.try_get(7)?,
            last_error: row.try_get(8)?,
            blocks_key: row.try_get(9)?,
            created_at: row
                .try_get::<Option<_>, _>(10)?
                .unwrap_or(DateTime::UNIX_EPOCH),
            updated_at: row.try_get(11)?,
        })
    };
    read().or_store(context)
}

/// Returns one complete message, with its state at every destination.
pub(crate) async fn message(
    db: &AdminDb<'_>,
    id: Uuid,
) -> Result<Option<MessageDetail>, StoreError> {
    let context = "look up a message";
    let mut tx = db.begin().await?;
    let mut found = None;
    for slack in [Some(ID_TIME_NEAR), Some(ID_TIME_SLACK), None] {
        let likely = match slack {
            Some(slack) => id_range(db, &mut tx, &[id], slack).await?,
            None => ALL,
        };
        found = find(db, &mut tx, id, likely).await?;
        if found.is_some() || likely == ALL {
            break;
        }
    }
    let Some(row) = found else {
        return Ok(None);
    };
    let mut detail = detail(&row).or_store(context)?;
    add_deliveries(db, &mut tx, &mut [&mut detail], i32::MAX - 1).await?;
    tx.commit().await.or_store(context)?;
    Ok(Some(detail))
}

/// Adds their states and edits to `messages`, which are sorted by seq.
pub(super) async fn add_deliveries(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    messages: &mut [&mut MessageDetail],
    payload_max: i32,
) -> Result<(), StoreError> {
    let context = "read the state of a message";
    let seqs: Vec<Seq> = messages.iter().map(|m| m.seq).collect();
    let topics: Vec<_> = messages.iter().map(|m| m.topic.clone()).collect();
    let keys: Vec<_> = messages.iter().map(|m| m.key.clone()).collect();
    let query = db.query(ADMIN_MESSAGE_STATUSES).bind(&seqs);
    let rows = query.bind(topics).bind(keys).fetch_all(&mut *tx).await;
    for row in rows.or_store(context)? {
        let read = || Ok((row.try_get(0)?, (row.try_get(1)?, row.try_get(2)?)));
        let (seq, status) = read().or_store(context)?;
        if let Ok(at) = seqs.binary_search(&seq) {
            messages[at].statuses.push(status);
        }
    }
    for (seq, edited) in edits(db, tx, &seqs, payload_max).await? {
        if let Ok(at) = seqs.binary_search(&seq) {
            messages[at].edits.push(edited);
        }
    }
    Ok(())
}

/// The range of all seqs.
pub(super) const ALL: (Seq, Seq) = (0, Seq::MAX);

/// Returns the range of seqs that holds these ids, estimated from their UUIDv7 timestamps plus or
/// minus `slack`. Returns [`ALL`] if an id has no timestamp.
pub(super) async fn id_range(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    ids: &[Uuid],
    slack: TimeDelta,
) -> Result<(Seq, Seq), StoreError> {
    let times: Option<Vec<_>> = ids.iter().map(created_about).collect();
    let Some((first, last)) = times.and_then(|t| Some((*t.iter().min()?, *t.iter().max()?))) else {
        return Ok(ALL);
    };
    let from = seq_at(db, tx, first - slack).await?;
    let to = match last + slack >= Utc::now() {
        true => last_seq(db, tx).await?,
        false => seq_at(db, tx, last + slack).await?,
    };
    Ok((from, to))
}

/// Clamps a bound on `created_at` to 1970. PostgreSQL rejects the earliest times that Rust allows.
pub(super) fn clamped(time: DateTime<Utc>) -> DateTime<Utc> {
    time.max(DateTime::UNIX_EPOCH)
}

/// Returns the time at which a search for messages created from `time` on must start.
pub(super) fn search_from(time: DateTime<Utc>) -> DateTime<Utc> {
    clamped(time) - SEARCH_SLACK
}

/// The first seq created at `time` or later, give or take some seconds.
pub(super) async fn seq_at(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    time: DateTime<Utc>,
) -> Result<Seq, StoreError> {
    let context = "search the message table by time";
    let row = db
        .query(ADMIN_SEQ_AT)
        .bind(time)
        .fetch_one(tx)
        .await
        .or_store(context)?;
    row.try_get(0).or_store(context)
}

fn created_about(id: &Uuid) -> Option<DateTime<Utc>> {
    let (seconds, nanos) = id.get_timestamp()?.to_unix();
    // An implausible timestamp did not come from a clock, so it cannot narrow the search.
    let time = DateTime::from_timestamp(i64::try_from(seconds).ok()?, nanos)?;
    (time < Utc::now() + TimeDelta::days(366)).then_some(time)
}

async fn find(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    id: Uuid,
    (from, to): (Seq, Seq),
) -> Result<Option<PgRow>, StoreError> {
    let query = db.query(ADMIN_MESSAGE).bind(id).bind(from).bind(to);
    query.fetch_optional(tx).await.or_store("look up a message")
}

pub(super) fn detail(row: &PgRow) -> Result<MessageDetail, sqlx::Error> {
    // Invalid headers must not hide the message. Its delivery record reports them.
    let headers: Option<sqlx::types::Json<Headers>> = row.try_get(5).unwrap_or_default();
    Ok(MessageDetail {
        seq: row.try_get(0)?,
        id: row.try_get(1)?,
        topic: row.try_get(2)?,
        key: row.try_get(3)?,
        content_type: row.try_get(4)?,
        headers: headers.map(|h| h.0).unwrap_or_default(),
        payload: row.try_get::<Vec<u8>, _>(6)?.into(),
        created_at: row.try_get(7)?,
        statuses: Vec::new(),
        edits: Vec::new(),
    })
}
