//! Operators' requests, as the leader reads them.

use std::collections::HashSet;

use outbox_core::{Request, RequestAction, Requested, Seq, StoreError};
use sqlx::SqliteConnection;

use crate::error::{corrupt, failed};
use crate::limits::REQUEST_MESSAGES_MAX;
use crate::schema::row::{delivery_columns, exception, get, lossy_text};

const REQUESTS: &str = "SELECT id, action, seqs, json_array_length(seqs), rate, unsent_only \
     FROM outbox_request WHERE destination = ? ORDER BY rate IS NOT NULL, id LIMIT ?";

/// The messages of a request, with their rows.
const REQUESTED: &str = concat!(
    "SELECT m.seq, m.topic, m.key, m.deliver_after IS NOT NULL, ",
    delivery_columns!(),
    " FROM json_each(?1) j JOIN outbox_message m ON m.seq = j.value \
     LEFT JOIN outbox_delivery d ON d.destination = ?2 AND d.seq = m.seq ORDER BY m.seq"
);

/// Returns whole requests up to the limit, oldest first. Those with a rate come last, because they
/// may take days.
pub(crate) async fn requests(
    tx: &mut SqliteConnection,
    destination: &str,
    cursor: Seq,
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
        let (mut messages, with_due_time) = requested(tx, destination, get(&row, 2)?).await?;
        if get(&row, 5)? {
            messages.retain(Requested::is_unsent);
        }
        let mut request = Request {
            id: get(&row, 0)?,
            action,
            messages,
            rate: get(&row, 4)?,
        };
        request.mark_sent(&with_due_time, cursor);
        found.push(request);
    }
    Ok(found)
}

/// Returns the messages of one request, and the seqs of those with a due time.
async fn requested(
    tx: &mut SqliteConnection,
    destination: &str,
    seqs: String,
) -> Result<(Vec<Requested>, HashSet<Seq>), StoreError> {
    let rows = sqlx::query(REQUESTED)
        .bind(seqs)
        .bind(destination.to_owned())
        .fetch_all(tx)
        .await;
    let (mut messages, mut with_due_time) = (Vec::new(), HashSet::new());
    for row in rows.map_err(|e| failed("read operator requests", e))? {
        let (seq, has_due_time): (Seq, bool) = (get(&row, 0)?, get(&row, 3)?);
        with_due_time.extend(has_due_time.then_some(seq));
        messages.push(Requested {
            seq,
            topic: lossy_text(&row, 1)?.unwrap_or_default().into(),
            key: lossy_text(&row, 2)?.map(Into::into),
            exception: exception(&row, 4)?,
        });
    }
    Ok((messages, with_due_time))
}
