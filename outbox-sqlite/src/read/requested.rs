//! Operators' requests, as the leader reads them.

use outbox_core::{Request, RequestAction, Requested, StoreError};
use sqlx::SqliteConnection;

use crate::error::{corrupt, failed};
use crate::limits::REQUEST_MESSAGES_MAX;
use crate::schema::row::{delivery_columns, exception, get, lossy_text};

const REQUESTS: &str = "SELECT id, action, seqs, json_array_length(seqs), rate, unsent_only \
     FROM outbox_request WHERE destination = ? ORDER BY rate IS NOT NULL, id LIMIT ?";

/// The messages of a request, with their rows.
const REQUESTED: &str = concat!(
    "SELECT m.seq, m.topic, m.key, ",
    delivery_columns!(),
    " FROM json_each(?1) j JOIN outbox_message m ON m.seq = j.value \
     LEFT JOIN outbox_delivery d ON d.destination = ?2 AND d.seq = m.seq ORDER BY m.seq"
);

/// Returns whole requests up to the limit, oldest first. Those with a rate come last, because they
/// may take days.
pub(crate) async fn requests(
    tx: &mut SqliteConnection,
    destination: &str,
) -> Result<Vec<Request>, StoreError> {
    let rows = sqlx::query(REQUESTS)
        .bind(destination.to_owned())
        .bind(REQUEST_MESSAGES_MAX as i64)
        .fetch_all(&mut *tx)
        .await;
    let (mut found, mut named) = (Vec::new(), 0_usize);
    for row in rows.map_err(|e| failed("read operator requests", e))? {
        named += usize::try_from(get::<i64>(&row, 3)?).unwrap_or_default();
        if named > REQUEST_MESSAGES_MAX && !found.is_empty() {
            break;
        }
        let word: &str = get(&row, 1)?;
        let action = RequestAction::from_word(word).ok_or_else(|| corrupt("action", word))?;
        let mut messages = requested(tx, destination, get(&row, 2)?).await?;
        if get(&row, 5)? {
            messages.retain(Requested::is_unsent);
        }
        found.push(Request {
            id: get(&row, 0)?,
            action,
            messages,
            rate: get(&row, 4)?,
        });
    }
    Ok(found)
}

async fn requested(
    tx: &mut SqliteConnection,
    destination: &str,
    seqs: String,
) -> Result<Vec<Requested>, StoreError> {
    let rows = sqlx::query(REQUESTED)
        .bind(seqs)
        .bind(destination.to_owned())
        .fetch_all(tx)
        .await;
    let mut messages = Vec::new();
    for row in rows.map_err(|e| failed("read operator requests", e))? {
        messages.push(Requested {
            seq: get(&row, 0)?,
            topic: lossy_text(&row, 1)?.unwrap_or_default().into(),
            key: lossy_text(&row, 2)?.map(Into::into),
            exception: exception(&row, 3)?,
        });
    }
    Ok(messages)
}
