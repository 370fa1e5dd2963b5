//! Lists delivery records, and finds a message by its id.

use outbox_core::store_rules::{Interner, exception_limit, exception_page, message_status};
use outbox_core::{
    ExceptionFilter, ExceptionPage, ExceptionRow, MessageDetail, Pending, Seq, StoreError,
};
use sqlx::mysql::MySqlRow;
use uuid::Uuid;

use super::edit::edits;
use super::request::check_name;
use crate::connect::pool::Db;
use crate::schema::routes::Routes;
use crate::schema::runs::{self, SEQ};
use crate::sequencer::provisional::Provisional;
use crate::sql::row::{MESSAGE, get, pending};
use crate::sql::sql;

/// Returns the delivery records that match, by seq and destination.
pub(crate) async fn exceptions(
    db: &mut Db,
    filter: &ExceptionFilter,
) -> Result<ExceptionPage, StoreError> {
    if let Some(wanted) = &filter.destination {
        check_name(db, wanted).await?;
    }
    let after = filter.after.as_ref();
    let query = sql!(
        "select d.destination, d.seq, m.id, d.topic, d.message_key, d.state, d.attempts, \
                d.next_attempt, d.last_error, d.blocks_key, m.created_at, d.updated_at \
           from outbox_delivery d {message} \
          where ({name} is null or d.destination = {name}) and ({state} is null or d.state = {state}) \
            and d.seq >= {seq} and (d.seq > {seq} or d.destination > {after}) \
          order by d.seq, d.destination limit {rows}",
        message = runs::at("d.seq"),
        name = filter.destination,
        state = filter.state.map(|state| state.as_str()),
        seq = after.map_or(0, |after| after.seq),
        after = after.and_then(|after| after.destination.as_ref()),
        rows = exception_limit(filter) + 1
    );
    Ok(exception_page(filter, db.map(query, exception_row).await?))
}

fn exception_row(row: &MySqlRow) -> Result<ExceptionRow, StoreError> {
    Ok(ExceptionRow {
        destination: get(row, 0)?,
        seq: get(row, 1)?,
        id: get(row, 2)?,
        topic: get(row, 3)?,
        key: get(row, 4)?,
        state: get(row, 5)?,
        attempts: get(row, 6)?,
        next_attempt: get(row, 7)?,
        last_error: get(row, 8)?,
        blocks_key: get(row, 9)?,
        created_at: get(row, 10).unwrap_or_default(),
        updated_at: get(row, 11)?,
    })
}

/// Ids have no index, which would slow every enqueue. So this scans the message table.
pub(crate) async fn message(db: &mut Db, id: Uuid) -> Result<Option<MessageDetail>, StoreError> {
    let query = |messages| {
        sql!(
            "select {SEQ}, {MESSAGE}, m.headers, m.payload from {messages} m.id = {id} limit 1",
            SEQ,
            MESSAGE,
            messages,
            id
        )
    };
    let read = |row: &MySqlRow| pending(row, &mut Interner::default());
    let stored = sql!("{all} where", all = runs::scanned());
    let mut found = db.map(query(stored), read).await?.pop();
    if found.is_none() {
        let newest = Provisional::read(db, Seq::MAX).await?.between(0, Seq::MAX);
        found = db
            .map(query(sql!("{newest} and", newest)), read)
            .await?
            .pop();
    }
    let Some(found) = found else {
        return Ok(None);
    };
    let routes = Routes::read(db).await?;
    detail(db, &routes, found).await.map(Some)
}

/// Adds the statuses and the edits of a message.
pub(super) async fn detail(
    db: &mut Db,
    routes: &Routes,
    found: Pending,
) -> Result<MessageDetail, StoreError> {
    let query = sql!(
        "select p.destination, d.state, p.cursor_seq >= {seq}, coalesce(k.from_seq <= {seq}, false) \
           from outbox_progress p \
                left join outbox_delivery d on d.destination = p.destination and d.seq = {seq} \
                left join outbox_parked_key k \
                  on k.destination = p.destination and k.topic = {topic} and k.message_key = {key} \
          order by p.destination",
        seq = found.seq,
        topic = found.topic,
        key = found.key
    );
    let rows: Vec<(String, Option<String>, bool, bool)> = db.all(query).await?;
    let statuses = rows.into_iter().map(|(name, state, passed, marked)| {
        let covered = routes.of(&name).cover(&found.topic, found.seq);
        let marked = marked && found.deliver_after.is_none();
        (
            name,
            message_status(state.as_deref(), covered, passed, marked).to_owned(),
        )
    });
    let statuses = statuses.collect();
    Ok(MessageDetail {
        seq: found.seq,
        id: found.id,
        topic: found.topic.to_string(),
        key: found.key.map(|key| key.to_string()),
        content_type: found.content_type.to_string(),
        headers: found
            .headers
            .map(|headers| (*headers).clone())
            .unwrap_or_default(),
        payload: found.payload,
        created_at: found.created_at,
        statuses,
        edits: edits(db, found.seq).await?,
    })
}
