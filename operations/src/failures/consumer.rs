//! Reads a consumer's messages from its inbox.

use outbox_core::MessageState::{Dead, Done, Postponed, Retrying};
use outbox_core::{ConsumerMessage, InboxAdmin, InboxQuery};
use uuid::Uuid;

use super::{Entry, LISTED_MAX, PAGE_ROWS};
use crate::Error;

/// Returns the first failures of each state, and whether there may be more.
pub(super) async fn failing(
    inbox: &dyn InboxAdmin,
    name: &str,
) -> Result<(Vec<Entry>, bool), Error> {
    let limit = LISTED_MAX as u32;
    let rows = inbox.messages(name, InboxQuery::Failing { limit }).await?;
    let is_full = |state| rows.iter().filter(|row| row.state == state).count() >= LISTED_MAX;
    let has_more = [Retrying, Postponed, Dead].into_iter().any(is_full);
    Ok((rows.into_iter().map(entry).collect(), has_more))
}

/// Returns every failure. One that dies meanwhile is returned once.
pub(super) async fn all_failing(inbox: &dyn InboxAdmin, name: &str) -> Result<Vec<Entry>, Error> {
    // Paging also reads the backlog, which is often far larger than the failures.
    if let (all, false) = failing(inbox, name).await? {
        return Ok(all);
    }
    let mut all = dead(inbox, name, 0, i64::MAX).await?;
    let (mut next, limit) = (Some(Uuid::nil()), PAGE_ROWS as u32);
    while let Some(after) = next {
        let query = InboxQuery::Queued { after, limit };
        let rows = inbox.messages(name, query).await?;
        next = rows.get(PAGE_ROWS - 1).and_then(|last| last.id);
        all.extend(rows.into_iter().map(entry).filter(Entry::is_failing));
    }
    Ok(all)
}

/// Returns the dead messages after the letter `after`, at least up to the letter `through`.
pub(crate) async fn dead(
    inbox: &dyn InboxAdmin,
    name: &str,
    after: i64,
    through: i64,
) -> Result<Vec<Entry>, Error> {
    let (mut all, mut next, limit) = (Vec::new(), Some(after), PAGE_ROWS as u32);
    while let Some(after) = next.filter(|after| *after < through) {
        let query = InboxQuery::Dead { after, limit };
        let rows = inbox.messages(name, query).await?;
        next = rows.get(PAGE_ROWS - 1).and_then(|last| last.letter);
        all.extend(rows.into_iter().map(entry));
    }
    Ok(all)
}

pub(super) async fn find(
    inbox: &dyn InboxAdmin,
    name: &str,
    ids: &[Uuid],
) -> Result<Vec<Entry>, Error> {
    let mut all = Vec::new();
    for ids in ids.chunks(PAGE_ROWS) {
        let rows = inbox.messages(name, InboxQuery::Ids(ids)).await?;
        all.extend(rows.into_iter().map(entry));
    }
    Ok(all)
}

fn entry(row: ConsumerMessage) -> Entry {
    let text = |key| {
        String::from_utf8(key).unwrap_or_else(|error| error.as_bytes().escape_ascii().to_string())
    };
    Entry {
        is_overtaken: row.retry_may_reorder(),
        lacks_record: false,
        id: row.id,
        letter: row.letter,
        seq: None,
        state: row.state,
        reason: (row.state == Done).then(|| row.applied_at.map_or("discarded", |_| "applied")),
        topic: row.topic.unwrap_or_default(),
        event_type: row.event_type.unwrap_or_default(),
        store: row.store,
        key: row.key.map(text),
        attempts: row.attempts,
        error: row.error,
        trace: row.trace,
        failed_at: row.failed_at,
        next_attempt_at: row.next_attempt_at,
        applied_at: row.applied_at,
        behind: row.behind,
        blocked_by: row.blocked_by,
    }
}
