//! Erasure in an inbox. One in a consumer's own database has no procedure for it.

use outbox_core::{InboxAdminError, StoreError, SubjectMatcher, Subjects};
use sqlx::mysql::MySqlRow;
use uuid::Uuid;

use crate::inbox_admin::Connections;
use crate::row::{bytes, get};
use crate::sql::{Sql, sql};

/// Rows that are read at a time.
const PAGE_ROWS: usize = 1_000;

/// A deferred message's consumer and id.
type Deferred = (Vec<u8>, Uuid);

/// Deletes each row by a statement that commits by itself, in an order that is safe to repeat.
pub(crate) async fn erase(
    inbox: &impl Connections,
    subjects: &Subjects,
    dry_run: bool,
) -> Result<u64, InboxAdminError> {
    let matcher = subjects.matcher().map_err(other)?;
    // Deferred messages come first: one that becomes a dead letter meanwhile is found below.
    let (defers, mut held) = match deferred(inbox, &matcher).await {
        // An inbox of an older version defers nothing.
        Err(InboxAdminError::Missing(_)) => (false, Vec::new()),
        found => (true, found?),
    };
    let letters = letters(inbox, &matcher).await?;
    let count = (held.len() + letters.len()) as u64;
    if dry_run {
        return Ok(count);
    }
    // A dead letter that blocks its key also has a row among the deferred messages.
    held.extend(letters.iter().filter_map(|(_, blocker)| blocker.clone()));
    for (consumer, id) in held.iter().filter(|_| defers) {
        // `outbox_inbox_final` keeps the broker's copy of the message from being applied.
        let delete = sql!(
            "insert ignore into outbox_inbox_final (consumer, message_id, copy) \
             select consumer, message_id, copy from outbox_inbox_deferred \
              where consumer = {consumer} and message_id = {id}; \
             delete from outbox_inbox_deferred where consumer = {consumer} and message_id = {id}",
            consumer = consumer[..],
            id
        );
        inbox.rows(delete).await?;
    }
    for part in letters.chunks(PAGE_ROWS) {
        let ids = Sql::list(part.iter().map(|(id, _)| id));
        let delete = sql!("delete from outbox_inbox_dead where id in ({ids})", ids);
        inbox.rows(delete).await?;
    }
    Ok(count)
}

async fn deferred(
    inbox: &impl Connections,
    matcher: &SubjectMatcher<'_>,
) -> Result<Vec<Deferred>, InboxAdminError> {
    let (mut found, mut last) = (Vec::new(), Deferred::default());
    loop {
        let page = sql!(
            "select consumer, message_id, record_key, envelope from outbox_inbox_deferred \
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
            if matcher.matches_deferred(last.1, bytes(row, 2)?, envelope) {
                found.push(last.clone());
            }
            Ok(())
        };
        rows.iter().try_for_each(&mut read).map_err(other)?;
        if rows.len() < PAGE_ROWS {
            return Ok(found);
        }
    }
}

/// Returns the id of each dead letter that matches, with its message if it has one.
async fn letters(
    inbox: &impl Connections,
    matcher: &SubjectMatcher<'_>,
) -> Result<Vec<(i64, Option<Deferred>)>, InboxAdminError> {
    let (mut found, mut last) = (Vec::new(), 0_i64);
    loop {
        let page = sql!(
            "select id, consumer, nullif(message_id, ''), topic, record_key, headers \
               from outbox_inbox_dead where id > {last} order by id limit {PAGE_ROWS}",
            last,
            PAGE_ROWS
        );
        let rows = inbox.rows(page).await?;
        let mut read = |row: &MySqlRow| {
            last = get(row, 0)?;
            let (consumer, id, topic): (_, Option<Uuid>, String) =
                (get(row, 1)?, get(row, 2)?, get(row, 3)?);
            if matcher.matches(id, &topic, bytes(row, 4)?, bytes(row, 5)?) {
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
