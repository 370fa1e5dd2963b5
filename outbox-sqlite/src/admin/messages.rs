//! Lists delivery records, and finds a message by its id.

use outbox_core::store_rules::{Interner, exception_limit, exception_page, message_status};
use outbox_core::{
    ExceptionFilter, ExceptionPage, ExceptionRow, MessageDetail, Pending, Seq, StoreError,
};
use sqlx::sqlite::SqliteRow;
use sqlx::{AssertSqlSafe, SqliteConnection};
use uuid::Uuid;

use super::edit::edits;
use super::request::check_name;
use crate::error::failed;
use crate::schema::routes::Routes;
use crate::schema::row::{from_micros, get, message_columns, pending, state, uuid};

/// Ids have no index, so this scans the message table. Only operators run it.
const MESSAGE: &str = concat!(
    "SELECT ",
    message_columns!(),
    ", m.payload FROM outbox_message m WHERE m.id = ? LIMIT 1"
);

/// Each destination's cursor, the state of a seq's delivery record, and whether a marker parks it.
const STATUSES: &str = "SELECT d.name, p.cursor, v.state, EXISTS (SELECT 1 FROM outbox_parked_key k \
     WHERE k.destination = d.name AND k.topic = ?2 AND k.key = ?3 AND k.from_seq <= ?1) \
     FROM outbox_destination d JOIN outbox_progress p ON p.destination = d.name \
     LEFT JOIN outbox_delivery v ON v.destination = d.name AND v.seq = ?1 ORDER BY d.name";

/// Returns the delivery records that match, by seq and destination.
pub(crate) async fn exceptions(
    tx: &mut SqliteConnection,
    filter: &ExceptionFilter,
) -> Result<ExceptionPage, StoreError> {
    // An empty list for a mistyped destination would suggest that nothing has failed.
    if let Some(wanted) = &filter.destination {
        check_name(tx, wanted).await?;
    }
    let after = filter.after.as_ref();
    // Without statistics, the planner prefers the primary key and reads past the other states.
    let (index, conditions) = match (&filter.destination, filter.state) {
        (Some(_), Some(_)) => (
            "INDEXED BY outbox_delivery_state_seq",
            "d.destination = ?1 AND d.state = ?2",
        ),
        (Some(_), None) => ("", "d.destination = ?1"),
        (None, _) => ("", "(?2 IS NULL OR d.state = ?2)"),
    };
    let sql = format!(
        "SELECT d.destination, d.seq, m.id, d.topic, d.key, d.state, d.attempts, d.next_attempt, \
         d.last_error, d.blocks_key, m.created_at, d.updated_at \
         FROM outbox_delivery d {index} CROSS JOIN outbox_message m ON m.seq = d.seq \
         WHERE {conditions} AND d.seq >= ?3 AND (d.seq > ?3 OR d.destination > ?4) \
         ORDER BY d.seq, d.destination LIMIT ?5"
    );
    let rows = sqlx::query(AssertSqlSafe(sql))
        .bind(filter.destination.clone())
        .bind(filter.state.map(|s| s.as_str()))
        .bind(after.map_or(0, |after| after.seq))
        .bind(after.and_then(|after| after.destination.clone()))
        // One extra row shows whether another page follows.
        .bind(exception_limit(filter) as i64 + 1)
        .fetch_all(tx)
        .await;
    let rows = rows.map_err(|e| failed("list delivery records", e))?;
    let rows: Result<_, _> = rows.iter().map(exception_row).collect();
    Ok(exception_page(filter, rows?))
}

fn exception_row(row: &SqliteRow) -> Result<ExceptionRow, StoreError> {
    Ok(ExceptionRow {
        destination: get(row, 0)?,
        seq: get(row, 1)?,
        // The record is listed even if its message has invalid columns.
        id: uuid(row, 2).unwrap_or_default(),
        topic: get(row, 3)?,
        key: get(row, 4)?,
        state: state(row, 5)?,
        attempts: get(row, 6)?,
        next_attempt: get::<Option<i64>>(row, 7)?.map(from_micros).transpose()?,
        last_error: get(row, 8)?,
        blocks_key: get(row, 9)?,
        created_at: from_micros(get(row, 10)?).unwrap_or_default(),
        updated_at: get::<Option<i64>>(row, 11)?.map(from_micros).transpose()?,
    })
}

/// One message with its state at every destination.
pub(crate) async fn message(
    tx: &mut SqliteConnection,
    id: Uuid,
) -> Result<Option<MessageDetail>, StoreError> {
    let row = sqlx::query(MESSAGE)
        .bind(id.as_bytes().to_vec())
        .fetch_optional(&mut *tx)
        .await;
    let Some(row) = row.map_err(|e| failed("read a message", e))? else {
        return Ok(None);
    };
    let found = pending(&row, &mut Interner::default())?;
    let routes = Routes::read(tx, 0).await?;
    detail(tx, &routes, found).await.map(Some)
}

/// Adds the states and edits of a message.
pub(super) async fn detail(
    tx: &mut SqliteConnection,
    routes: &Routes,
    found: Pending,
) -> Result<MessageDetail, StoreError> {
    let statuses = statuses(tx, routes, &found).await?;
    let edits = edits(tx, found.seq).await?;
    Ok(MessageDetail {
        seq: found.seq,
        id: found.id,
        topic: found.topic.to_string(),
        key: found.key.map(|k| k.to_string()),
        content_type: found.content_type.to_string(),
        headers: found.headers.map(|h| (*h).clone()).unwrap_or_default(),
        payload: found.payload,
        created_at: found.created_at,
        statuses,
        edits,
    })
}

async fn statuses(
    tx: &mut SqliteConnection,
    routes: &Routes,
    message: &Pending,
) -> Result<Vec<(String, String)>, StoreError> {
    let rows = sqlx::query(STATUSES)
        .bind(message.seq)
        .bind(message.topic.to_string())
        .bind(message.key.as_deref().map(str::to_owned))
        .fetch_all(tx)
        .await;
    let mut statuses = Vec::new();
    for row in rows.map_err(|e| failed("read a message", e))? {
        let (name, cursor): (String, Seq) = (get(&row, 0)?, get(&row, 1)?);
        let (state, marked): (Option<&str>, bool) = (get(&row, 2)?, get(&row, 3)?);
        let covered = routes.cover_for(&name, &message.topic, message.seq);
        let marked = marked && message.deliver_after.is_none();
        let status = message_status(state, covered, message.seq <= cursor, marked).to_owned();
        statuses.push((name, status));
    }
    Ok(statuses)
}
