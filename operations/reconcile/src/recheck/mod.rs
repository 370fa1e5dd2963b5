//! Decides what became of the messages that the join did not find in a ledger.
//!
//! `look_up` first searches for them again: the ledger may have skipped their ids, hold them in its
//! queue, or have got them since. `explain` then finds the reason for each that is still absent,
//! and `passed` whether the ledger has come far enough to have lost it.

mod explain;
mod look_up;
mod passed;

use std::collections::{BTreeSet, HashSet};

use chrono::{DateTime, Utc};
use outbox_core::{BrokerChange, CommitLedger, Fate, Inspect, Ledger, Seq};
use tokio::time::Instant;

use crate::ReconcileError;
use crate::expectation::{Position, Tracker};
use crate::limits::PAGE_ROWS;
use crate::row::{CommittedRow, RecheckRow};
use crate::sorter::{Sorted, Sorter};
use crate::tally::{Tally, micros};

/// Messages that are looked up together.
const AT_ONCE: usize = 1_000;

/// A ledger that was read, and stays open for lookups.
pub(crate) struct OpenLedger {
    pub ledger: Box<dyn Ledger>,
    /// It needs a message's key and headers to explain its absence.
    pub needs_keys: bool,
    pub tracker: Option<Box<dyn Tracker>>,
    /// Read before the lookups whose result it judges.
    pub position: Option<Position>,
}

/// The store's clock.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    read: DateTime<Utc>,
    at: Instant,
}

impl Clock {
    pub fn new(now: DateTime<Utc>) -> Self {
        Self {
            read: now,
            at: Instant::now(),
        }
    }

    pub fn now(self) -> DateTime<Utc> {
        self.read + self.at.elapsed()
    }
}

/// Classifies the absent messages that a [`Tally`] has set aside.
pub(crate) struct Rechecker<'a> {
    pub outbox: &'a dyn CommitLedger,
    pub inspect: Option<&'a dyn Inspect>,
    pub destination: &'a str,
    pub never_pruned: bool,
    pub change: Option<&'a BrokerChange>,
    pub clock: Clock,
    /// Every message that counts as sent was sent by then.
    pub read_at: DateTime<Utc>,
    /// [`Fate::Sent`] means sent by then.
    pub settled_until: DateTime<Utc>,
    /// The topics from which the broker's compaction has removed a message.
    pub compacted: HashSet<u32>,
    pub tally: &'a mut Tally,
}

impl Rechecker<'_> {
    /// `open_ledgers` has an entry for each ledger of the tally.
    pub async fn run(
        mut self,
        open_ledgers: &mut [Option<OpenLedger>],
    ) -> Result<(), ReconcileError> {
        let mut rechecks = std::mem::replace(&mut self.tally.rechecks, Sorter::new()).sorted()?;
        let mut absent = Sorter::new();
        while let Some((at, page)) = next_page(&mut rechecks)? {
            if let Some(open) = &mut open_ledgers[at] {
                let page = self.look_up(at, open, page).await?;
                page.into_iter().try_for_each(|row| absent.push(row))?;
            }
        }
        drop(rechecks);
        // The lookups have completed each ledger's first and last message.
        let mut absent = absent.sorted()?;
        while let Some((at, page)) = next_page(&mut absent)? {
            if let Some(open) = &mut open_ledgers[at] {
                self.explain(at, open, page).await?;
            }
        }
        Ok(())
    }

    /// Returns the seqs of those of `messages` that were sent by `time`.
    async fn sent_by(
        &self,
        messages: impl Iterator<Item = CommittedRow>,
        time: DateTime<Utc>,
    ) -> Result<HashSet<Seq>, ReconcileError> {
        let (mut sent, mut open) = (HashSet::new(), BTreeSet::new());
        for message in messages {
            let known_by = match message.fate {
                Fate::Sent => self.settled_until,
                _ => self.read_at,
            };
            if time >= known_by {
                sent.insert(message.seq);
            } else if message.created_at <= micros(time) {
                open.insert(message.seq);
            }
        }
        while let Some((&from, &to)) = open.first().zip(open.last()) {
            let page = self
                .outbox
                .committed(self.destination, from, to, time, PAGE_ROWS);
            let page = page.await?;
            let found = page
                .iter()
                .filter(|m| m.fate == Fate::Sent && open.contains(&m.seq));
            sent.extend(found.map(|message| message.seq));
            open = open.split_off(&(page.last().map_or(to, |last| last.seq) + 1));
        }
        Ok(sent)
    }
}

/// Returns the next rows of one ledger, newest first, with its number.
fn next_page(rows: &mut Sorted<RecheckRow>) -> std::io::Result<Option<(usize, Vec<RecheckRow>)>> {
    let Some(ledger) = rows.peek().map(|row| row.ledger) else {
        return Ok(None);
    };
    let mut page = Vec::new();
    while page.len() < AT_ONCE && rows.peek().is_some_and(|row| row.ledger == ledger) {
        page.extend(rows.next()?);
    }
    Ok(Some((ledger as usize, page)))
}
