//! A ledger's messages that were not read in the outbox: unexpected, or only outside the window.

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{CommitLedger, Seq};
use uuid::Uuid;

use crate::ReconcileError;
use crate::limits::{MARGIN, PAGE_ROWS};
use crate::row::UnmatchedRow;
use crate::sorter::{Sorted, Sorter};

/// The ids that the outbox has not been seen to have.
pub(crate) struct UnmatchedIds {
    rows: Sorter<UnmatchedRow>,
    count: u64,
    /// The earliest time in an id, or else the start of the window.
    oldest: DateTime<Utc>,
    retained_since: Option<DateTime<Utc>>,
}

impl UnmatchedIds {
    pub fn new(since: DateTime<Utc>, retained_since: Option<DateTime<Utc>>) -> Self {
        Self {
            rows: Sorter::new(),
            count: 0,
            oldest: since,
            retained_since,
        }
    }

    /// Adds one, unless its id is older than the outbox's retention. An id without a time may be of
    /// any time.
    pub fn push(&mut self, unmatched: UnmatchedRow) -> std::io::Result<()> {
        if let Some(created) = created(unmatched.id) {
            if self.retained_since.is_some_and(|since| created < since) {
                return Ok(());
            }
            self.oldest = self.oldest.min(created);
        }
        self.count += 1;
        self.rows.push(unmatched)
    }

    /// Returns those that are in none of the `unread` ranges of the outbox. Messages from before
    /// the oldest id are read only if some ids are still unknown.
    pub async fn unexpected(
        &mut self,
        outbox: &dyn CommitLedger,
        destination: &str,
        unread: &[(Seq, Seq)],
    ) -> Result<Sorted<UnmatchedRow>, ReconcileError> {
        // The store's clock may be ahead of ours.
        let until = Utc::now() + TimeDelta::days(1);
        let recent = (self.oldest - MARGIN).max(DateTime::UNIX_EPOCH);
        let mut left = std::mem::replace(&mut self.rows, Sorter::new()).sorted()?;
        let (mut count, mut searched_from) = (self.count, Seq::MAX);
        for since in [recent, DateTime::UNIX_EPOCH] {
            if count == 0 {
                break;
            }
            let extent = outbox.extent(since, until).await?;
            let mut known = Sorter::new();
            for &(first, last) in unread {
                let mut from = first.max(extent.from);
                let to = last.min(extent.to).min(searched_from - 1);
                while from <= to {
                    let page = outbox.committed(destination, from, to, until, PAGE_ROWS);
                    let page = page.await?;
                    let Some(last) = page.last() else { break };
                    from = last.seq + 1;
                    page.iter().try_for_each(|message| known.push(message.id))?;
                }
            }
            searched_from = extent.from;
            (left, count) = without(left, known.sorted()?)?;
        }
        Ok(left)
    }
}

/// Returns the rows that are not `known`, and their number.
fn without(
    mut unmatched_ids: Sorted<UnmatchedRow>,
    mut known: Sorted<Uuid>,
) -> std::io::Result<(Sorted<UnmatchedRow>, u64)> {
    let (mut left, mut count) = (Sorter::new(), 0);
    while let Some(unmatched) = unmatched_ids.next()? {
        while known.peek().is_some_and(|id| *id < unmatched.id) {
            known.next()?;
        }
        if known.peek() != Some(&unmatched.id) {
            left.push(unmatched)?;
            count += 1;
        }
    }
    Ok((left.sorted()?, count))
}

/// Returns the creation time in a message's id, if it has one.
fn created(id: Uuid) -> Option<DateTime<Utc>> {
    let (seconds, nanos) = id.get_timestamp()?.to_unix();
    DateTime::from_timestamp(seconds.try_into().ok()?, nanos)
}
