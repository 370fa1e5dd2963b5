//! Messages that an operator has edited.

use bytes::Bytes;
use outbox_core::{Edit, Edited, Seq, StoreError};
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::{audit, request};
use crate::enqueue::payload_limit::payload_max;
use crate::error::{failed, other};
use crate::handle::SqliteStore;
use crate::schema::audit::note;
use crate::schema::row::{from_micros, get, headers, now};

const CONTEXT: &str = "edit messages";

/// Only the states whose next attempt reads the edit.
const EDIT: &str = "INSERT INTO outbox_edited (destination, seq, payload, headers, edited_at) \
     SELECT destination, seq, ?3, ?4, ?5 FROM outbox_delivery \
     WHERE destination = ?1 AND seq = ?2 AND state IN ('dead', 'expired', 'retrying') \
     AND seq NOT IN (SELECT e.value FROM outbox_request r, json_each(r.seqs) e \
     WHERE r.destination = ?1 AND r.action = 'discard') \
     ON CONFLICT (destination, seq) DO UPDATE SET payload = excluded.payload, \
     headers = excluded.headers, edited_at = excluded.edited_at";

/// Stores the edits of messages that are dead, expired or retrying, and queues their retry in the
/// same transaction. Returns how many it stored.
pub(crate) async fn edit(
    store: &SqliteStore,
    destination: &str,
    edits: &[Edit],
) -> Result<u64, StoreError> {
    let mut tx = audit::AuditedTransaction::begin(store).await?;
    request::check_name(&mut tx, destination).await?;
    let mut edited: Vec<Seq> = Vec::new();
    for edit in edits {
        edit.validate_within(payload_max(&mut tx, edit.payload.len()).await?)?;
        let headers = serde_json::to_string(&edit.headers).map_err(|e| other(CONTEXT, e))?;
        let query = sqlx::query(EDIT)
            .bind(destination.to_owned())
            .bind(edit.seq);
        let query = query.bind(edit.payload.to_vec()).bind(headers).bind(now());
        let done = query.execute(&mut *tx).await;
        if done.map_err(|e| failed(CONTEXT, e))?.rows_affected() > 0 {
            edited.push(edit.seq);
        }
    }
    let count = edited.len() as u64;
    if count > 0 {
        note(&mut tx, "edit", destination, count).await?;
        request::write_retry(&mut tx, destination, &edited, None).await?;
    }
    tx.commit().await?;
    Ok(count)
}

/// What destinations are sent in place of the message.
pub(crate) async fn edits(tx: &mut SqliteConnection, seq: Seq) -> Result<Vec<Edited>, StoreError> {
    const EDITS: &str = "SELECT e.destination, e.edited_at, e.payload, e.headers, \
         EXISTS (SELECT 1 FROM outbox_request r, json_each(r.seqs) s \
         WHERE r.destination = e.destination AND r.action = 'resend' AND s.value = e.seq) \
         FROM outbox_destination d CROSS JOIN outbox_edited e \
         WHERE e.destination = d.name AND e.seq = ? ORDER BY e.destination";
    let rows = sqlx::query(EDITS).bind(seq).fetch_all(tx).await;
    let rows = rows.map_err(|e| failed(CONTEXT, e))?;
    let edited = |row: &SqliteRow| {
        Ok(Edited {
            destination: get(row, 0)?,
            at: from_micros(get(row, 1)?)?,
            by: None,
            payload: Bytes::copy_from_slice(get(row, 2)?),
            headers: headers(get(row, 3)?)?,
            waits: get(row, 4)?,
        })
    };
    rows.iter().map(edited).collect()
}
