//! Erasure in an inbox. One in a consumer's own database has no procedure for it.

use outbox_core::{Erasure, InboxAdminError, InboxSelection, StoreError};
use sqlx::mysql::MySqlRow;
use uuid::Uuid;

use super::Connections;
use super::queue::if_usable;
use crate::sql::row::{bytes, get};
use crate::sql::{Sql, sql};

/// Rows that are read at a time.
const PAGE_ROWS: usize = 1_000;

/// A deferred message's consumer and id.
type Deferred = (Vec<u8>, Uuid);

/// Deletes each row by a statement that commits by itself, in an order that is safe to repeat.
pub(crate) async fn erase(
    inbox: &impl Connections,
    selection: &InboxSelection<'_>,
    dry_run: bool,
) -> Result<Erasure, InboxAdminError> {
    let mut erasure = Erasure::default();
    // Deferred messages come first: one that becomes a dead letter meanwhile is found below.
    let (defers, held) = match deferred(inbox, selection, &mut erasure).await {
        // An inbox of an older version defers nothing.
        Err(InboxAdminError::Missing(_)) => (false, Vec::new()),
        found => (true, found?),
    };
    let letters = letters(inbox, selection, &mut erasure).await?;
    if dry_run {
        return Ok(erasure);
    }
    // A dead letter that blocks its key also has a row among the deferred messages.
    let blockers = letters.iter().filter_map(|(_, blocker)| blocker.as_ref());
    let held = held.iter().map(|row| (row, false));
    let rows = held.chain(blockers.map(|row| (row, true)));
    let rows: Vec<_> = rows.filter(|_| defers).collect();
    for ((consumer, id), is_letter) in rows {
        // `outbox_inbox_final` keeps the broker's copy of the message from being applied.
        let delete = sql!(
            "insert ignore into outbox_inbox_final (consumer, message_id, copy) \
             select consumer, message_id, copy from outbox_inbox_deferred \
              where consumer = {consumer} and message_id = {id} and (blocked or not {is_letter}); \
             delete from outbox_inbox_deferred \
              where consumer = {consumer} and message_id = {id} and (blocked or not {is_letter})",
            consumer = consumer[..],
            id,
            is_letter
        );
        inbox.rows(delete).await?;
    }
    for part in letters.chunks(PAGE_ROWS) {
        let ids = Sql::list(part.iter().map(|(id, _)| id));
        let delete = sql!("delete from outbox_inbox_dead where id in ({ids})", ids);
        inbox.rows(delete).await?;
    }
    // Without the privilege, the consumer's reports delete the stack traces.
    if_usable(inbox.rows(sql!("call outbox_inbox_erase_traces()")).await)?;
    Ok(erasure)
}

/// Returns the rows that match, with each key's last one first. Deleting an earlier row first would
/// let a running consumer apply the next.
async fn deferred(
    inbox: &impl Connections,
    selection: &InboxSelection<'_>,
    erasure: &mut Erasure,
) -> Result<Vec<Deferred>, InboxAdminError> {
    let (mut found, mut last) = (Vec::new(), Deferred::default());
    loop {
        let page = sql!(
            "select consumer, message_id, record_key, envelope, length(payload) = 0, position \
               from outbox_inbox_deferred \
              where (consumer > {consumer} or consumer = {consumer} and message_id > {id}) \
                and not blocked order by consumer, message_id limit {PAGE_ROWS}",
            consumer = last.0[..],
            id = last.1,
            PAGE_ROWS
        );
        let rows = inbox.rows(page).await?;
        let mut read = |row: &MySqlRow| {
            last = (get(row, 0)?, get(row, 1)?);
            let envelope = bytes(row, 3)?.unwrap_or_default();
            if selection.takes_deferred(erasure, last.1, bytes(row, 2)?, envelope, get(row, 4)?) {
                let position: i64 = get(row, 5)?;
                found.push((position, last.clone()));
            }
            Ok(())
        };
        rows.iter().try_for_each(&mut read).map_err(other)?;
        if rows.len() < PAGE_ROWS {
            found.sort_unstable();
            return Ok(found.into_iter().rev().map(|(_, row)| row).collect());
        }
    }
}

/// Returns the id of each dead letter that matches, with its message if it has one.
async fn letters(
    inbox: &impl Connections,
    selection: &InboxSelection<'_>,
    erasure: &mut Erasure,
) -> Result<Vec<(i64, Option<Deferred>)>, InboxAdminError> {
    let (mut found, mut last) = (Vec::new(), 0_i64);
    loop {
        let page = sql!(
            "select id, consumer, nullif(message_id, ''), topic, record_key, headers, \
                    length(payload) = 0 \
               from outbox_inbox_dead where id > {last} order by id limit {PAGE_ROWS}",
            last,
            PAGE_ROWS
        );
        let rows = inbox.rows(page).await?;
        let mut read = |row: &MySqlRow| {
            last = get(row, 0)?;
            let (consumer, id, topic): (_, Option<Uuid>, String) =
                (get(row, 1)?, get(row, 2)?, get(row, 3)?);
            let (key, headers) = (bytes(row, 4)?, bytes(row, 5)?.unwrap_or_default());
            if selection.takes_letter(erasure, id, &topic, key, headers, get(row, 6)?) {
                found.push((last, id.map(|id| (consumer, id))));
            }
            Ok(())
        };
        rows.iter().try_for_each(&mut read).map_err(other)?;
        if rows.len() < PAGE_ROWS {
            return Ok(found);
        }
    }
}

fn other(error: StoreError) -> InboxAdminError {
    InboxAdminError::Other(error.into())
}
