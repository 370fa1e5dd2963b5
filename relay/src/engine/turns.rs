//! When messages with a delivery record get a turn, and what pages may do meanwhile.
//!
//! A turn begins while no stretch is out or waiting, so the store has every row that the loop has
//! counted. It has a publisher of its own. At a broker that allows overlapping calls, pages continue
//! while it publishes. At any other they wait for it.

use std::collections::HashSet;
use std::time::Duration;

use outbox_core::KeyRef;
use tokio::time::Instant;

use super::exceptions::{Exceptions, Load};
use super::publisher::{Publisher, Report, Work};
use super::share::{Share, Slice, Spent};
use super::stretch::{Stretch, batch};
use super::{Ended, Engine};
use crate::triage::Lane;

/// Turns make way for new messages for this long after the last one was sent.
const BUSY_FOR: Duration = Duration::from_secs(10);

/// The kinds alternate, so that a key that is free again does not wait for the retries of others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    /// Retrying and scheduled messages.
    #[default]
    Due,
    /// Parked messages of keys without a blocker.
    Parked,
}

/// The turns of one session.
#[derive(Default)]
pub(super) struct Turns {
    out: Option<Turn>,
    /// By [`Kind`].
    shares: [Share; 2],
    preferred: Kind,
    /// The message table was not polled since the last turn ended.
    pub owes_a_poll: bool,
    /// The last turn was stopped by an outage. The search for its cause needs the broker alone.
    was_stopped: bool,
    waiting_since: Option<Instant>,
    page_sent_at: Option<Instant>,
}

/// A turn that is being published.
struct Turn {
    publisher: Publisher,
    kind: Kind,
    lane: Lane,
    slice: Slice,
    began: Instant,
    /// Rows that it has read, and that had expired.
    expired: usize,
    /// The keys whose parked messages it has read.
    draining: HashSet<KeyRef>,
}

impl Turns {
    pub(super) fn is_out(&self) -> bool {
        self.out.is_some()
    }

    pub(super) fn polled(&mut self) {
        self.owes_a_poll = false;
    }

    pub(super) fn page_was_sent(&mut self, messages: usize) {
        if messages > 0 {
            self.page_sent_at = Some(Instant::now());
        }
    }

    /// Records that a turn is wanted. It may have to wait for stretches that are out.
    pub(super) fn waits(&mut self) {
        self.waiting_since.get_or_insert_with(Instant::now);
    }

    /// Returns when the next pause ends.
    pub(super) fn resume_at(&self) -> Option<Instant> {
        self.shares.iter().filter_map(Share::paused_until).min()
    }

    /// Returns whether `stretch` must wait for the turn that is out.
    ///
    /// No message of a draining key may be parked meanwhile. A marker could move past it unsent,
    /// and a key with steady traffic would never become free.
    pub(super) fn hold_back(&self, stretch: &Stretch) -> bool {
        self.out.as_ref().is_some_and(|turn| {
            let mut keys = stretch.messages.iter().filter_map(|m| m.key_ref());
            turn.lane != Lane::Overlapping
                || !turn.draining.is_empty() && keys.any(|key| turn.draining.contains(&key))
        })
    }

    pub(super) fn try_next(&mut self) -> Option<Report> {
        self.out.as_mut()?.publisher.try_next()
    }

    /// Like [`Publisher::next`]. Never resolves while no turn is out.
    pub(super) async fn next(&mut self) -> Option<Report> {
        match &mut self.out {
            Some(turn) => turn.publisher.next().await,
            None => std::future::pending().await,
        }
    }

    /// Like [`Publisher::halt`].
    pub(super) fn halt(&self) {
        if let Some(turn) = &self.out {
            turn.publisher.halt();
        }
    }

    /// Ends the turn that `report` is about.
    pub(super) fn end(&mut self, report: &Report) {
        let Some(turn) = self.out.take() else {
            return;
        };
        let spent = Spent {
            sent: report.count + turn.expired,
            failed: report.failed.len(),
            time: turn.began.elapsed(),
            overlapped: turn.lane == Lane::Overlapping,
        };
        self.shares[turn.kind as usize].record(turn.slice, spent);
        self.was_stopped = !report.is_begun() && !report.unsent.is_empty();
        self.owes_a_poll = true;
        self.preferred = turn.kind.other();
    }
}

impl Kind {
    fn other(self) -> Self {
        match self {
            Self::Due => Self::Parked,
            Self::Parked => Self::Due,
        }
    }
}

impl Engine {
    /// Returns whether a turn should begin before the next page is read.
    pub(super) fn turn_is_wanted(&self) -> bool {
        self.turn_is_due() && !(self.turns.owes_a_poll && self.read_is_wanted())
    }

    pub(super) fn turn_is_due(&self) -> bool {
        self.next_kind().is_some()
    }

    fn next_kind(&self) -> Option<Kind> {
        let has_work = |kind: Kind| match kind {
            Kind::Due => (self.next_due).is_some_and(|at| at <= self.context.clock.now()),
            Kind::Parked => self.keys.has_ready(),
        };
        let is_paused = |kind: Kind| self.turns.shares[kind as usize].paused_until().is_some();
        [self.turns.preferred, self.turns.preferred.other()]
            .into_iter()
            .find(|kind| !self.turns.is_out() && has_work(*kind) && !is_paused(*kind))
    }

    /// Reads the rows of the next turn, and starts to publish them.
    pub(super) async fn turn(&mut self) -> Result<(), Ended> {
        let Some(kind) = self.next_kind() else {
            return Ok(());
        };
        let began = Instant::now();
        let waited = began - self.turns.waiting_since.take().unwrap_or(began);
        let is_busy = (self.turns.page_sent_at).is_some_and(|at| began - at < BUSY_FOR);
        let slice = self.turns.shares[kind as usize].slice(waited, is_busy);
        let mut exceptions = Exceptions::default();
        let mut load = Load::new(slice.rows, self.context.options.page.bytes);
        let draining = match kind {
            Kind::Due => {
                self.collect_due(&mut exceptions, &mut load).await?;
                HashSet::new()
            }
            Kind::Parked => {
                let until = began + slice.time;
                self.collect_parked(&mut exceptions, &mut load, until)
                    .await?
            }
        };
        let lane = self.lane(kind, slice);
        let mut publisher = Publisher::spawn(self.context.clone(), self.last_seq(), lane);
        let batch = batch(&self.fence, self.ordered(), self.last_seq(), load.messages);
        let expired = exceptions.expired;
        publisher.send(batch, Work::Exceptions(exceptions));
        self.turns.out = Some(Turn {
            publisher,
            kind,
            lane,
            slice,
            began,
            expired,
            draining,
        });
        Ok(())
    }

    /// An overlapping call gets only a part of the broker's concurrency, so turns that pass take all
    /// of it while no new messages arrive.
    fn lane(&self, kind: Kind, slice: Slice) -> Lane {
        let makes_way = slice.is_busy || self.turns.shares[kind as usize].is_failing();
        match makes_way && !self.turns.was_stopped && self.context.broker.has_overlapping_lane() {
            true => Lane::Overlapping,
            false => Lane::Turns,
        }
    }
}
