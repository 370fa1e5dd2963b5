//! Follows the delivery records of the messages that a repair has selected.

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{Admin, DeliveryState, ExceptionRow, InboxAdmin, MessageDetail, Seq};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::destination::POLL;
use super::select::{PAGE_ROWS, Records, Source};
use crate::Error;

/// A request makes a record due at once, and a rejection defers it by twice this or more.
const DEFERRED: TimeDelta = TimeDelta::milliseconds(500);

/// A message, and its delivery record before the repair.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Selected {
    pub seq: Seq,
    pub id: Uuid,
    /// `None`: it has no record.
    pub state: Option<DeliveryState>,
    attempts: u32,
    updated_at: Option<DateTime<Utc>>,
}

/// What has happened to a record since it was selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    None,
    /// It was written, but not for a failure.
    Written,
    FailedAgain,
}

impl Selected {
    pub fn of(row: &ExceptionRow) -> Self {
        Self {
            seq: row.seq,
            id: row.id,
            state: Some(row.state),
            attempts: row.attempts,
            updated_at: row.updated_at,
        }
    }

    pub fn without_record(message: &MessageDetail) -> Self {
        Self {
            seq: message.seq,
            id: message.id,
            ..Self::default()
        }
    }

    /// `is_applied`: the relay has applied the request. `is_alone`: that named only this message.
    fn change(&self, row: &ExceptionRow, is_applied: bool, is_alone: bool) -> Change {
        if row.updated_at == self.updated_at {
            return Change::None;
        }
        // The relay also writes a retrying record while it waits, with the attempts that it had. An
        // attempt that fails before the request is applied is not the repair's.
        let is_old_count = self.state == Some(DeliveryState::Retrying)
            && (is_alone || row.attempts == self.attempts)
            && !is_applied;
        // A held message uses no attempts. But the relay clears the error of one that is requested
        // alone, so an error after that is new.
        let times = row.next_attempt.zip(row.updated_at);
        let is_held = row.state == DeliveryState::Retrying
            && !row.is_untried()
            && times.is_some_and(|(next, written)| next - written >= DEFERRED);
        match (row.attempts > 0 && !is_old_count) || (is_held && is_applied && is_alone) {
            true => Change::FailedAgain,
            false => Change::Written,
        }
    }
}

/// Passes the record of each of `messages` that has one to `take`. They must be sorted by seq.
pub(crate) async fn changes(
    admin: &dyn Admin,
    destination: &str,
    messages: &[Selected],
    mut take: impl FnMut(ExceptionRow, Change),
) -> Result<(), Error> {
    let (is_applied, is_alone) = (admin.resends(destination).await? == 0, messages.len() == 1);
    let compare = |before: &Selected, row: ExceptionRow| {
        let change = before.change(&row, is_applied, is_alone);
        take(row, change);
    };
    records(admin, destination, messages, compare).await
}

/// Returns those of `messages` that are still retrying or have died since, as their records are now.
pub(crate) async fn refreshed(
    admin: &dyn Admin,
    destination: &str,
    messages: &[Selected],
) -> Result<Vec<Selected>, Error> {
    let mut same = Vec::new();
    let keep = |_: &Selected, row: ExceptionRow| {
        let needs_repair = matches!(row.state, DeliveryState::Retrying | DeliveryState::Dead);
        same.extend(needs_repair.then(|| Selected::of(&row)));
    };
    records(admin, destination, messages, keep).await?;
    Ok(same)
}

/// Returns `false` once `consumer` has applied a trial's message, and else `true` after a pause.
pub(crate) async fn still_unapplied(
    inbox: &dyn InboxAdmin,
    consumer: &str,
    id: Uuid,
    deadline: Instant,
) -> Result<bool, Error> {
    if inbox.has_applied(consumer, id).await? {
        return Ok(false);
    } else if Instant::now() >= deadline {
        let consumer = consumer.to_owned();
        return Err(Error::NotApplied { consumer, id });
    }
    sleep(POLL).await;
    Ok(true)
}

pub(crate) fn seqs(messages: &[Selected]) -> Vec<Seq> {
    messages.iter().map(|one| one.seq).collect()
}

async fn records(
    admin: &dyn Admin,
    destination: &str,
    messages: &[Selected],
    mut take: impl FnMut(&Selected, ExceptionRow),
) -> Result<(), Error> {
    let (Some(first), Some(last)) = (messages.first(), messages.last()) else {
        return Ok(());
    };
    let limit = PAGE_ROWS.min(first.seq.abs_diff(last.seq) as usize + 1);
    let mut next = Some(first.seq - 1);
    while let Some(after) = next.filter(|after| *after < last.seq) {
        let rows;
        (rows, next) = Records(admin, destination, None)
            .after(after, limit)
            .await?;
        for row in rows
            .into_iter()
            .filter(|row| row.state != DeliveryState::ParkedFrom)
        {
            if let Ok(at) = messages.binary_search_by_key(&row.seq, |one| one.seq) {
                take(&messages[at], row);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use outbox_core::WAITING_FOR_TARGET;

    use super::*;

    /// A retrying record that was written at the second `at`, and is due `wait` seconds later.
    fn row(at: i64, wait: i64, attempts: u32, error: &str) -> ExceptionRow {
        let time = |seconds| DateTime::from_timestamp(seconds, 0);
        ExceptionRow {
            destination: "d".to_owned(),
            seq: 1,
            id: uuid::Uuid::nil(),
            topic: "t".to_owned(),
            key: None,
            state: DeliveryState::Retrying,
            attempts,
            next_attempt: time(at + wait),
            last_error: Some(error.to_owned()),
            blocks_key: false,
            created_at: DateTime::UNIX_EPOCH,
            updated_at: time(at),
        }
    }

    #[test]
    fn only_a_rejection_after_the_request_is_a_new_failure() {
        use Change::{FailedAgain, None, Written};
        let before = Selected::of(&row(1, 60, 2, "no"));
        for (now, is_applied, is_alone, expected) in [
            (row(1, 60, 2, "no"), true, true, None),
            (row(2, 10, 2, "no"), false, true, Written),
            (row(2, 10, 3, "no"), false, true, Written),
            (row(2, 10, 3, "no"), false, false, FailedAgain),
            (row(2, 10, 2, "no"), true, false, FailedAgain),
            (row(2, 0, 0, "no"), true, true, Written),
            (row(2, 1, 0, WAITING_FOR_TARGET), true, true, Written),
            (row(2, 1, 0, "no"), false, true, Written),
            (row(2, 1, 0, "no"), true, false, Written),
            (row(2, 1, 0, "no"), true, true, FailedAgain),
        ] {
            let change = before.change(&now, is_applied, is_alone);
            assert_eq!(change, expected, "{now:?} {is_applied} {is_alone}");
        }
    }
}
