//! Queues operators' requests, which only the leader applies.

use std::collections::HashSet;

use outbox_core::store_rules::{RequestPlan, check_exists, selected};
use outbox_core::{RequestAction, Selection, Seq, StoreError};
use sqlx::{AssertSqlSafe, SqliteConnection};

use super::audit;
use crate::error::{failed, other};
use crate::handle::SqliteStore;
use crate::schema::audit::note;
use crate::schema::erased::erased_among;
use crate::schema::routes::Routes;
use crate::schema::row::{get, now, to_micros};

const CONTEXT: &str = "queue an operator request";

/// A discard counts from when it is requested, before the leader has applied it.
const DEAD: &str = "SELECT d.seq FROM outbox_delivery d JOIN outbox_message m ON m.seq = d.seq \
     WHERE d.destination = ?1 AND (d.state = 'dead' OR (?2 AND d.state = 'expired')) \
     AND (?3 IS NULL OR m.created_at >= ?3) AND (?4 IS NULL OR m.created_at < ?4) \
     AND d.seq NOT IN (SELECT e.value FROM outbox_request r, json_each(r.seqs) e \
     WHERE r.destination = ?1 AND r.action = 'discard') ORDER BY d.seq";

const INSERT: &str = "INSERT INTO outbox_request (destination, action, seqs, created_at, rate, \
     unsent_only) VALUES (?, ?, ?, ?, ?, ?)";

const BUMP: &str =
    "UPDATE outbox_destination SET control_version = control_version + 1 WHERE name = ?";

/// How many messages are selected.
pub(crate) async fn count(
    store: &SqliteStore,
    destination: &str,
    selection: &Selection,
) -> Result<u64, StoreError> {
    let mut read = store.read().await?;
    check_name(&mut read, destination).await?;
    Ok(select(&mut read, destination, selection).await?.len() as u64)
}

/// Queues a request for the selected messages in one transaction, and returns their number. A row
/// holds up to 1,000 messages, and with a `rate` at most one second's.
pub(crate) async fn submit(
    store: &SqliteStore,
    destination: &str,
    action: RequestAction,
    selection: &Selection,
    rate: Option<u32>,
) -> Result<u64, StoreError> {
    // The selection runs without the write lock. Later messages are not part of the request.
    let mut read = store.read().await?;
    check_name(&mut read, destination).await?;
    let seqs = select(&mut read, destination, selection).await?;
    drop(read);
    if seqs.is_empty() {
        return Ok(0);
    }
    let mut tx = audit::AuditedTransaction::begin(store).await?;
    write(&mut tx, destination, action, &seqs, rate).await?;
    tx.commit().await?;
    Ok(seqs.len() as u64)
}

/// Writes the request's rows, and notifies the leader. It skips messages whose resend is already
/// queued, so that a repeated or concurrent command does not send them twice.
pub(crate) async fn write(
    tx: &mut SqliteConnection,
    destination: &str,
    action: RequestAction,
    seqs: &[Seq],
    rate: Option<u32>,
) -> Result<(), StoreError> {
    let queued = match action {
        RequestAction::Resend => queued(tx, destination, rate.is_some()).await?,
        _ => HashSet::new(),
    };
    let plan = RequestPlan::new(action, seqs, rate, &queued);
    insert(tx, destination, action, &plan, false).await?;
    if action == RequestAction::Discard {
        // An earlier resend may have a low rate, and would send them after all.
        cancel_resends(tx, destination, seqs).await?;
    }
    let written: usize = plan.parts.iter().map(Vec::len).sum();
    if written > 0 {
        note(tx, action.as_str(), destination, written as u64).await?;
    }
    Ok(())
}

/// Queues a [retry](outbox_core::Operate::retry).
pub(crate) async fn retry(
    store: &SqliteStore,
    destination: &str,
    seqs: &[Seq],
    rate: Option<u32>,
) -> Result<(), StoreError> {
    let mut tx = audit::AuditedTransaction::begin(store).await?;
    check_name(&mut tx, destination).await?;
    write_retry(&mut tx, destination, seqs, rate).await?;
    tx.commit().await
}

pub(crate) async fn write_retry(
    tx: &mut SqliteConnection,
    destination: &str,
    seqs: &[Seq],
    rate: Option<u32>,
) -> Result<(), StoreError> {
    let (action, queued) = (
        RequestAction::Resend,
        queued(tx, destination, rate.is_some()).await?,
    );
    let plan = RequestPlan::retry(seqs, rate, &queued);
    if plan.parts.is_empty() {
        return Ok(());
    }
    insert(tx, destination, action, &plan, true).await?;
    let written: usize = plan.parts.iter().map(Vec::len).sum();
    note(tx, action.as_str(), destination, written as u64).await
}

/// Writes the rows of `plan`, and notifies the leader.
async fn insert(
    tx: &mut SqliteConnection,
    destination: &str,
    action: RequestAction,
    plan: &RequestPlan,
    unsent_only: bool,
) -> Result<(), StoreError> {
    for part in &plan.parts {
        let json = serde_json::to_string(part).map_err(|e| other(CONTEXT, e))?;
        let submit = sqlx::query(INSERT)
            .bind(destination.to_owned())
            .bind(action.as_str())
            .bind(json)
            .bind(now())
            .bind(plan.rate)
            .bind(unsent_only);
        submit
            .execute(&mut *tx)
            .await
            .map_err(|e| failed(CONTEXT, e))?;
    }
    let bump = sqlx::query(BUMP).bind(destination.to_owned()).execute(tx);
    bump.await.map(drop).map_err(|e| failed(CONTEXT, e))
}

/// Returns the messages whose resend is queued. Rate-limited resends count only if the new request
/// has a rate too, so that an unlimited one can overtake them.
async fn queued(
    tx: &mut SqliteConnection,
    destination: &str,
    has_rate: bool,
) -> Result<HashSet<Seq>, StoreError> {
    const QUEUED: &str = "SELECT e.value FROM outbox_request r, json_each(r.seqs) e \
         WHERE r.destination = ? AND r.action = 'resend' AND (r.rate IS NULL OR ?)";
    let queued = sqlx::query(QUEUED)
        .bind(destination.to_owned())
        .bind(has_rate);
    let rows = queued.fetch_all(tx).await;
    let rows = rows.map_err(|e| failed(CONTEXT, e))?;
    rows.iter().map(|row| get(row, 0)).collect()
}

/// Removes messages from the queued resends, and returns how many. The rest of a request gets a new
/// id, so the settle of a leader that has read the old request fails.
pub(crate) async fn cancel_resends(
    tx: &mut SqliteConnection,
    destination: &str,
    seqs: &[Seq],
) -> Result<u64, StoreError> {
    const TOUCHED: &str = "SELECT r.id FROM outbox_request r WHERE r.destination = ?1 AND r.action = 'resend' \
         AND EXISTS (SELECT 1 FROM json_each(r.seqs) e WHERE e.value IN (SELECT value FROM json_each(?2)))";
    const REST: &str = "INSERT INTO outbox_request \
         (destination, action, seqs, created_at, rate, unsent_only) \
         SELECT destination, action, (SELECT json_group_array(e.value) FROM json_each(r.seqs) e \
         WHERE e.value NOT IN (SELECT value FROM json_each(?2))), created_at, rate, unsent_only \
         FROM outbox_request r WHERE id = ?1 RETURNING json_array_length(seqs)";
    const DELETE: &str =
        "DELETE FROM outbox_request WHERE id = ? RETURNING json_array_length(seqs)";
    let json = serde_json::to_string(seqs).map_err(|e| other(CONTEXT, e))?;
    let touched = sqlx::query(TOUCHED).bind(destination.to_owned());
    let touched = touched.bind(json.clone()).fetch_all(&mut *tx).await;
    let mut taken = 0;
    for row in touched.map_err(|e| failed(CONTEXT, e))? {
        let id: i64 = get(&row, 0)?;
        let rest = sqlx::query(REST).bind(id).bind(json.clone());
        let rest = rest.fetch_one(&mut *tx).await;
        let gone = sqlx::query(DELETE).bind(id).fetch_one(&mut *tx).await;
        taken += get::<u64>(&gone.map_err(|e| failed(CONTEXT, e))?, 0)?;
        taken -= get::<u64>(&rest.map_err(|e| failed(CONTEXT, e))?, 0)?;
    }
    Ok(taken)
}

/// Rejects an unknown destination. The error lists those that exist.
pub(crate) async fn check_name(tx: &mut SqliteConnection, name: &str) -> Result<(), StoreError> {
    check_exists(name, &names(tx).await?)
}

/// Returns the names of all destinations, sorted.
pub(crate) async fn names(tx: &mut SqliteConnection) -> Result<Vec<String>, StoreError> {
    const NAMES: &str = "SELECT name FROM outbox_destination ORDER BY name";
    let rows = sqlx::query(NAMES).fetch_all(tx).await;
    let rows = rows.map_err(|e| failed(CONTEXT, e))?;
    rows.iter().map(|row| get(row, 0)).collect()
}

async fn select(
    tx: &mut SqliteConnection,
    destination: &str,
    selection: &Selection,
) -> Result<Vec<Seq>, StoreError> {
    let routes = Routes::read(tx, 0).await?;
    let covered = routes.condition(destination);
    let rows = match selection {
        Selection::Ids(ids) | Selection::Open(ids) => {
            let open = matches!(selection, Selection::Open(_));
            let ids: Vec<String> = ids.iter().map(|id| id.simple().to_string()).collect();
            let json = serde_json::to_string(&ids).map_err(|e| other(CONTEXT, e))?;
            // One scan of the message table for any number of ids.
            let sql = format!(
                "SELECT m.seq FROM outbox_message m \
                 WHERE m.id IN (SELECT unhex(value) FROM json_each(?1)) AND (({covered} AND NOT ?3) OR EXISTS \
                 (SELECT 1 FROM outbox_delivery d WHERE d.destination = ?2 AND d.seq = m.seq \
                  AND NOT (?3 AND d.state IN ('sent', 'discarded')))) \
                 ORDER BY m.seq"
            );
            let query = sqlx::query(AssertSqlSafe(sql))
                .bind(json)
                .bind(destination.to_owned())
                .bind(open);
            query.fetch_all(&mut *tx).await
        }
        Selection::Seqs(seqs) => {
            const SEQS: &str = "SELECT m.seq FROM json_each(?) j \
                 JOIN outbox_message m ON m.seq = j.value ORDER BY m.seq";
            let json = serde_json::to_string(seqs).map_err(|e| other(CONTEXT, e))?;
            sqlx::query(SEQS).bind(json).fetch_all(&mut *tx).await
        }
        Selection::Still(seqs) => {
            const STILL: &str = "SELECT d.seq FROM json_each(?2) j JOIN outbox_delivery d \
                 ON d.destination = ?1 AND d.seq = j.value \
                 WHERE d.state IN ('dead', 'expired') \
                 AND d.seq NOT IN (SELECT e.value FROM outbox_request r, json_each(r.seqs) e \
                 WHERE r.destination = ?1 AND r.action = 'discard') ORDER BY d.seq";
            let json = serde_json::to_string(seqs).map_err(|e| other(CONTEXT, e))?;
            let still = sqlx::query(STILL).bind(destination.to_owned());
            still.bind(json).fetch_all(&mut *tx).await
        }
        Selection::Dead {
            since,
            until,
            expired,
        } => {
            let query = sqlx::query(DEAD)
                .bind(destination.to_owned())
                .bind(*expired)
                .bind(since.map(to_micros))
                .bind(until.map(to_micros));
            query.fetch_all(&mut *tx).await
        }
        Selection::Window {
            since,
            until,
            topic,
            key,
        } => {
            let sql = format!(
                "SELECT m.seq FROM outbox_message m \
                 WHERE m.created_at >= ?1 AND m.created_at < ?2 AND {covered} \
                 AND (?3 IS NULL OR m.topic GLOB ?3) AND (?4 IS NULL OR m.key = ?4) ORDER BY m.seq"
            );
            let (since, until) = (to_micros(*since), to_micros(*until));
            sqlx::query(AssertSqlSafe(sql))
                .bind(since)
                .bind(until)
                .bind(topic.as_ref().map(ToString::to_string))
                .bind(key.clone())
                .fetch_all(&mut *tx)
                .await
        }
    };
    let rows = rows.map_err(|e| failed(CONTEXT, e))?;
    let seqs: Result<_, _> = rows.iter().map(|row| get(row, 0)).collect();
    let mut seqs = selected(seqs?);
    let erased = erased_among(tx, &seqs).await?;
    seqs.retain(|seq| !erased.contains(seq));
    Ok(seqs)
}
