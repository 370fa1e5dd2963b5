//! Searches a ledger again for the messages that its pages did not have.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use outbox_core::Fate;
use tokio::time::{Instant, sleep};

use super::{OpenLedger, Rechecker};
use crate::ReconcileError;
use crate::compare::{Findings, Seen};
use crate::error::unreadable;
use crate::expectation::Position;
use crate::row::RecheckRow;
use crate::tally::micros;

/// The longest wait for a running consumer's next report, which is due every 5 s by default.
const REPORT_TIMEOUT: Duration = Duration::from_secs(12);

/// The wait for a recent message that later ones have overtaken, if the consumer reports nothing.
const OVERTAKEN_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A backlog of up to this size fits in a consumer's memory, so its reports know the oldest message.
const PREFETCHED: u64 = 1_000;

impl Rechecker<'_> {
    /// Returns the messages of `page` that were sent, and are still absent. While a consumer is
    /// about to show whether it has passed them, this waits for it.
    pub(super) async fn look_up(
        &mut self,
        at: usize,
        open: &mut OpenLedger,
        page: Vec<RecheckRow>,
    ) -> Result<Vec<RecheckRow>, ReconcileError> {
        let (side, topics) = (&self.tally.sides[at], &self.tally.topics);
        let began = Instant::now();
        let (mut page, unread): (Vec<_>, Vec<_>) = page.into_iter().partition(|row| {
            let message = &row.message;
            side.has_skipped(message.id)
                || side.reads(message.topic, &topics[message.topic as usize])
        });
        while !page.is_empty() {
            let position = match open.position {
                Some(position) => position,
                None => self.position(at, open).await?,
            };
            page = self.search(at, open, page).await?;
            if page.is_empty() || open.position.is_some() {
                break;
            } else if began.elapsed() >= self.timeout(at, open, &position, &page) {
                open.position = Some(position);
                self.tally.sides[at].activity = position.activity;
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        let arrivals = &mut self.tally.sides[at].arrivals;
        page.iter()
            .for_each(|row| arrivals.add_absent(&row.message));
        page.extend(unread.into_iter().filter(|row| row.message.is_sent()));
        Ok(page)
    }

    async fn position(&self, at: usize, open: &mut OpenLedger) -> Result<Position, ReconcileError> {
        let Some(tracker) = &mut open.tracker else {
            return Ok(Position {
                has_order: true,
                ..Position::default()
            });
        };
        let name = &self.tally.sides[at].report.name;
        let position = tracker.position(self.clock.now()).await;
        let mut position = position.map_err(|error| unreadable(name, error))?;
        // A backlog that exceeds all later messages includes earlier ones, in an unread partition.
        if let Some(passed) = position.passed.filter(|_| position.waiting > PREFETCHED) {
            let later = self.outbox.extent(passed, self.clock.now()).await?;
            if position.waiting - PREFETCHED > (later.to - later.from).unsigned_abs() {
                position.passed = None;
            }
        }
        Ok(position)
    }

    /// Returns how long it is worth searching for `absent`.
    fn timeout(
        &self,
        at: usize,
        open: &OpenLedger,
        position: &Position,
        absent: &[RecheckRow],
    ) -> Duration {
        let has_recent = absent.iter().any(|row| row.message.fate != Fate::Sent);
        let needed = if has_recent {
            self.read_at
        } else {
            self.settled_until
        };
        let last = self.tally.sides[at].arrivals.last.map(|(last, _)| last.seq);
        let is_overtaken =
            |row: &RecheckRow| row.message.fate != Fate::Sent && Some(row.message.seq) < last;
        match position.reported {
            _ if open.tracker.is_none() || position.passed >= Some(needed) => Duration::ZERO,
            Some(reported) if reported < self.read_at => REPORT_TIMEOUT,
            None if absent.iter().any(is_overtaken) => OVERTAKEN_TIMEOUT,
            _ => Duration::ZERO,
        }
    }

    /// Counts the messages that the ledger has after all, or has queued, and returns the others.
    async fn search(
        &mut self,
        at: usize,
        open: &mut OpenLedger,
        mut page: Vec<RecheckRow>,
    ) -> Result<Vec<RecheckRow>, ReconcileError> {
        let side = &mut self.tally.sides[at];
        let failed = |error| unreadable(&side.report.name, error);
        // The queue comes first, so a message that leaves it meanwhile is found afterwards.
        let mut queued = HashSet::new();
        if side.has_queue {
            let sent = page.iter().filter(|row| row.message.is_sent());
            let ids: Vec<_> = sent.map(|row| row.message.id).collect();
            queued.extend(open.ledger.queued(&ids).await.map_err(failed)?);
            page.retain(|row| !queued.contains(&row.message.id));
        }
        let ids: Vec<_> = page.iter().map(|row| row.message.id).collect();
        let found = open.ledger.find(&ids).await.map_err(failed)?.into_iter();
        let found: HashMap<_, _> = found.map(|seen| (seen.id, seen)).collect();
        side.report.under_way += queued.len() as u64;
        for RecheckRow { message, .. } in &page {
            if let Some(sighting) = found.get(&message.id) {
                let seen = Seen {
                    id: message.id,
                    times: 1,
                    arrived_at: sighting.arrived_at.map(micros),
                    dead: sighting.dead,
                    may_be_foreign: false,
                };
                self.tally.arrived(at, message, &seen)?;
            }
        }
        page.retain(|row| row.message.is_sent() && !found.contains_key(&row.message.id));
        Ok(page)
    }
}
