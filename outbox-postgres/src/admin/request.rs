//! Requests, which an operator writes and the destination's leader executes.

use std::collections::HashSet;

use outbox_core::store_rules::{RequestPlan, check_exists, selected};
use outbox_core::{RequestAction, Selection, Seq, StoreError};
use sqlx::{PgConnection, Row};

use super::declare::last_seq;
use super::messages;
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::schema::erased::erased_among;
use crate::sql::{
    ADMIN_DESTINATIONS, ADMIN_REQUEST_ASKED, ADMIN_REQUEST_COVERED, ADMIN_REQUEST_DEAD,
    ADMIN_REQUEST_IDS, ADMIN_REQUEST_INSERT, ADMIN_REQUEST_OPEN, ADMIN_REQUEST_RETRY,
    ADMIN_REQUEST_SEQS, ADMIN_REQUEST_STILL, ADMIN_REQUEST_TURN, ADMIN_REQUEST_WINDOW,
};

const CONTEXT: &str = "queue an operator request";

/// How many messages are selected.
pub(super) async fn count(
    db: &AdminDb<'_>,
    destination: &str,
    selection: &Selection,
) -> Result<u64, StoreError> {
    let mut tx = db.begin().await?;
    require_destination(db, &mut tx, destination).await?;
    let seqs = select(db, &mut tx, destination, selection).await?;
    Ok(seqs.len() as u64)
}

/// Queues a request for the leader of `destination`. Returns the number of selected messages.
pub(crate) async fn request(
    db: &AdminDb<'_>,
    destination: &str,
    action: RequestAction,
    selection: &Selection,
    rate: Option<u32>,
) -> Result<u64, StoreError> {
    let mut tx = db.begin().await?;
    require_destination(db, &mut tx, destination).await?;
    let seqs = select(db, &mut tx, destination, selection).await?;
    submit(db, &mut tx, destination, action, &seqs, rate).await?;
    tx.commit().await.or_store(CONTEXT)?;
    Ok(seqs.len() as u64)
}

/// Inserts the request rows. Skips messages whose resend is already queued, because a repeated or
/// concurrent command would otherwise send them twice.
async fn submit(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    destination: &str,
    action: RequestAction,
    seqs: &[Seq],
    rate: Option<u32>,
) -> Result<(), StoreError> {
    let queued = match action {
        RequestAction::Resend if !seqs.is_empty() => {
            queued_resends(db, tx, destination, rate.is_some()).await?
        }
        _ => HashSet::new(),
    };
    let plan = RequestPlan::new(action, seqs, rate, &queued);
    for part in &plan.parts {
        db.query(ADMIN_REQUEST_INSERT)
            .bind(destination)
            .bind(action.as_str())
            .bind(part)
            .bind(plan.rate)
            .execute(&mut *tx)
            .await
            .or_store(CONTEXT)?;
    }
    Ok(())
}

/// Queues a [retry](outbox_core::Operate::retry).
pub(super) async fn retry(
    db: &AdminDb<'_>,
    destination: &str,
    seqs: &[Seq],
    rate: Option<u32>,
) -> Result<(), StoreError> {
    let mut tx = db.begin().await?;
    require_destination(db, &mut tx, destination).await?;
    submit_retry(db, &mut tx, destination, seqs, rate).await?;
    tx.commit().await.or_store(CONTEXT)
}

pub(super) async fn submit_retry(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    destination: &str,
    seqs: &[Seq],
    rate: Option<u32>,
) -> Result<(), StoreError> {
    let queued = queued_resends(db, tx, destination, rate.is_some()).await?;
    let plan = RequestPlan::retry(seqs, rate, &queued);
    for part in &plan.parts {
        let insert = db.query(ADMIN_REQUEST_RETRY).bind(destination);
        let insert = insert.bind(part).bind(plan.rate);
        insert.execute(&mut *tx).await.or_store(CONTEXT)?;
    }
    Ok(())
}

/// Returns the seqs whose resend is queued. Rate-limited resends count only if the new request is
/// rate-limited too. Blocks other requests until `tx` ends.
async fn queued_resends(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    destination: &str,
    slowly: bool,
) -> Result<HashSet<Seq>, StoreError> {
    let turn = db.query(ADMIN_REQUEST_TURN).bind(destination);
    turn.execute(&mut *tx).await.or_store(CONTEXT)?;
    let queued = db.query(ADMIN_REQUEST_ASKED).bind(destination).bind(slowly);
    let queued = seqs(queued.fetch_all(tx).await)?;
    Ok(queued.into_iter().collect())
}

/// Fails if the destination does not exist. The error lists those that do.
pub(super) async fn require_destination(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    wanted: &str,
) -> Result<(), StoreError> {
    check_exists(wanted, &names(db, tx).await?)
}

/// Returns the names of all destinations, sorted.
pub(super) async fn names(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Vec<String>, StoreError> {
    let rows = db.query(ADMIN_DESTINATIONS).fetch_all(tx).await;
    rows.and_then(|rows| rows.iter().map(|row| row.try_get(0)).collect())
        .or_store(CONTEXT)
}

/// The seqs of what is selected, in order, each once. Erased messages are left out.
async fn select(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    destination: &str,
    selection: &Selection,
) -> Result<Vec<Seq>, StoreError> {
    let mut seqs = selected(find(db, tx, destination, selection).await?);
    let erased = erased_among(tx, db.schema, &seqs).await?;
    seqs.retain(|seq| !erased.contains(seq));
    Ok(seqs)
}

async fn find(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    destination: &str,
    selection: &Selection,
) -> Result<Vec<Seq>, StoreError> {
    let query = match selection {
        Selection::Ids(ids) => {
            let seqs = named(db, tx, ids).await?;
            let covered = db.query(ADMIN_REQUEST_COVERED).bind(destination);
            covered.bind(seqs)
        }
        Selection::Open(ids) => {
            let seqs = named(db, tx, ids).await?;
            let open = db.query(ADMIN_REQUEST_OPEN).bind(destination);
            open.bind(seqs)
        }
        Selection::Seqs(seqs) => db.query(ADMIN_REQUEST_SEQS).bind(seqs.clone()),
        Selection::Still(seqs) => {
            let still = db.query(ADMIN_REQUEST_STILL).bind(destination);
            still.bind(seqs.clone())
        }
        Selection::Dead {
            since,
            until,
            expired,
        } => db
            .query(ADMIN_REQUEST_DEAD)
            .bind(destination)
            .bind(since.map(messages::clamped))
            .bind(until.map(messages::clamped))
            .bind(*expired),
        Selection::Window {
            since,
            until,
            topic,
            key,
        } => {
            let from = messages::seq_at(db, tx, messages::search_from(*since)).await?;
            // Search to the end: if the clock was ahead for a while, creation times are not
            // monotonic.
            let to = last_seq(db, tx).await?;
            let query = db.query(ADMIN_REQUEST_WINDOW).bind(destination);
            let query = query
                .bind(messages::clamped(*since))
                .bind(messages::clamped(*until));
            let query = query.bind(from).bind(to);
            query
                .bind(topic.as_ref().map(ToString::to_string))
                .bind(key.clone())
        }
    };
    seqs(query.fetch_all(tx).await)
}

/// The messages with these ids.
async fn named(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    ids: &[uuid::Uuid],
) -> Result<Vec<Seq>, StoreError> {
    let likely = messages::id_range(db, tx, ids, messages::ID_TIME_SLACK).await?;
    let found = by_ids(db, tx, ids, likely).await?;
    if found.len() == ids.len() || likely == messages::ALL {
        return Ok(found);
    }
    // An id's timestamp may differ from its enqueue time, so search all seqs.
    by_ids(db, tx, ids, messages::ALL).await
}

async fn by_ids(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    ids: &[uuid::Uuid],
    (from, to): (Seq, Seq),
) -> Result<Vec<Seq>, StoreError> {
    let query = db
        .query(ADMIN_REQUEST_IDS)
        .bind(ids.to_vec())
        .bind(from)
        .bind(to);
    seqs(query.fetch_all(tx).await)
}

fn seqs(rows: Result<Vec<sqlx::postgres::PgRow>, sqlx::Error>) -> Result<Vec<Seq>, StoreError> {
    rows.and_then(|rows| rows.iter().map(|row| row.try_get(0)).collect())
        .or_store(CONTEXT)
}
