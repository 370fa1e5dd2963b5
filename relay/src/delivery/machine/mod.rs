//! The state machine of one destination's delivery.
//!
//! The driver passes each [`Event`] to [`Delivery::step`], and makes the calls that
//! [`Delivery::next_command`] and [`Delivery::next_call`] return. It can change nothing directly.
//!
//! - `commands`: which call of the store comes next.
//! - `admit`: from pages and delivery records to jobs; `requests`: what operators asked for.
//! - `calls`: from jobs to calls of the broker; `outcomes`: what their results change.
//! - `pipeline`: calls that overlap at pipelined targets; `joining`: how those fail as one.
//! - `lifecycle`: the ways in which a job ends; `overflow`: jobs of a target that has fallen
//!   behind.
//! - `holding`: which failures without evidence are reported.
//! - `queries`: what the driver may read; `invariants`: what holds after every step.

mod admit;
mod calls;
mod commands;
mod holding;
#[cfg(debug_assertions)]
mod invariants;
mod joining;
mod lifecycle;
mod outcomes;
mod overflow;
mod pipeline;
mod queries;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{
    Destination, Due, Fence, KeyRef, Opened, Order, Page, PageLimit, Parked, Pending, Request, Seq,
    Settlement, Targets,
};
use rand::rngs::StdRng;
use tokio::time::Instant;

use self::calls::{Call, Link};
pub(super) use self::calls::{Publish, Returned};
use self::commands::Turns;
use self::holding::Held;
use super::Ended;
use super::due_window::DueWindow;
use super::job::Hold;
use super::keys::Keys;
use super::ledger::{Ledger, Released};
use super::status::Trouble;
use super::target::Table;
use super::window::Window;
use crate::monitoring::telemetry::Meters;
use crate::options::RelayOptions;

/// The time of a decision: monotonic for waits, and the store's for due times.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub at: Instant,
    pub wall: DateTime<Utc>,
}

/// The result of a call of the store or the broker.
pub(super) enum Event {
    /// A poll found nothing.
    Polled,
    Paged(Page),
    Due(Due),
    Parked(Vec<(KeyRef, Parked)>),
    Requests(Vec<Request>),
    Settled,
    Published(Returned),
}

/// A call of the session. One is in progress at a time.
pub(super) enum Command {
    Page(PageLimit),
    Due(DateTime<Utc>, PageLimit),
    Parked(Vec<KeyRef>, PageLimit),
    Requests,
    Settle(Settlement),
}

/// What the driver allows when it asks for a [`Command`].
pub(super) struct Allowance {
    /// This destination's share of the relay's memory for a page.
    pub share: PageLimit,
    pub may_read: bool,
    pub may_poll: bool,
    /// A settle that only moves the cursor may be written now.
    pub may_settle: bool,
}

/// Something for the driver to log and alert.
pub(super) enum Notice {
    Died(Pending, u32, Arc<str>),
    UnexpectedDuplicates(Pending, u64),
}

/// Messages and payload bytes in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Load {
    rows: usize,
    bytes: usize,
}

impl Load {
    fn add(&mut self, message: &Pending) {
        self.rows += 1;
        self.bytes += message.payload.len();
    }

    fn remove(&mut self, message: &Pending) {
        self.rows -= 1;
        self.bytes -= message.payload.len();
    }
}

/// How far a session is from its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// No read begins, and a call of the broker only to complete a page that pipelined calls have
    /// begun. The session may still resume.
    Halted,
    /// The queued jobs are dropped, and only the last settle remains.
    WoundUp,
}

/// The state machine. What it knows about targets outlives a session, and so do their calls.
pub(super) struct Delivery {
    options: Arc<RelayOptions>,
    meters: Meters,
    rng: StdRng,
    destination: Destination,
    fence: Fence,
    keys: Keys,
    ledger: Ledger,
    targets: Table,
    link: Link,
    calls: BTreeMap<u64, Call>,
    notices: Vec<Notice>,
    /// Numbers jobs and calls in order.
    serial: u64,
    cursor: Seq,
    read_through: Seq,
    last_seq: Seq,
    /// Up to this seq, a message may have been stored without this relay knowing.
    unsure: Seq,
    /// There may be more right after the last page.
    more: bool,
    /// The last page went to delivery records at once, because its target fails.
    is_deferring: bool,
    next_due: Option<DateTime<Utc>>,
    /// Some retrying or scheduled records of earlier leads may not have been read yet.
    has_unread_records: bool,
    requests_at: Option<Instant>,
    /// All jobs, and those of them that hold the cursor.
    jobs: Load,
    pending: Load,
    /// Jobs whose records the store would return again. No records are read while there is one.
    pinned: usize,
    /// When records were read last.
    loaded_at: Instant,
    due_window: DueWindow,
    /// Messages whose records in the store are outdated, because they are or were jobs.
    tracked: HashSet<Seq>,
    held: Held,
    /// Messages that may have ended a connection. Each gets a call of its own, also after a wait in
    /// the store. Otherwise the search would begin again each time, and never convict one.
    isolated: BTreeSet<Seq>,
    max_hold: Option<Duration>,
    /// Up to this seq, a delivery record may be an earlier relay's.
    first_cursor: Seq,
    /// Messages that wait for their targets, and when they became due.
    waiting: BTreeMap<Seq, DateTime<Utc>>,
    share: PageLimit,
    phase: Phase,
    settling: Option<(Seq, Released)>,
    turns: Turns,
    #[cfg(debug_assertions)]
    steps_since_recount: usize,
}

impl Delivery {
    /// `down` is an outage that an earlier lead has seen.
    pub fn new(
        options: Arc<RelayOptions>,
        meters: Meters,
        rng: StdRng,
        (opened, epoch): (&Opened, i64),
        down: Option<Trouble>,
        now: Instant,
    ) -> Self {
        Self {
            meters,
            rng,
            destination: opened.destination.clone(),
            fence: Fence {
                incarnation: Arc::default(),
                destination: opened.publisher.as_str().into(),
                epoch,
            },
            keys: Keys::default(),
            ledger: Ledger::default(),
            targets: Table::new(Targets::default(), options.page),
            loaded_at: now,
            due_window: DueWindow::FIRST,
            link: Link {
                window: Window::new(options.page),
                down,
                is_unreachable: false,
                is_quick: false,
                failures: 0,
                retry_at: now,
            },
            calls: BTreeMap::new(),
            notices: Vec::new(),
            serial: 0,
            cursor: 0,
            read_through: 0,
            last_seq: 0,
            unsure: 0,
            more: true,
            is_deferring: false,
            next_due: None,
            has_unread_records: opened.waiting > 0,
            requests_at: None,
            jobs: Load::default(),
            pending: Load::default(),
            pinned: 0,
            tracked: HashSet::new(),
            held: Held::default(),
            isolated: BTreeSet::new(),
            max_hold: None,
            first_cursor: opened.cursor,
            waiting: BTreeMap::new(),
            share: options.page,
            phase: Phase::Running,
            settling: None,
            turns: Turns::FIRST,
            #[cfg(debug_assertions)]
            steps_since_recount: 0,
            options,
        }
    }

    /// Begins a session. Jobs in calls that are still in progress have records in the store.
    pub fn open(&mut self, opened: &Opened, naming: Targets, now: Now) {
        self.destination = opened.destination.clone();
        self.fence.incarnation = opened.incarnation.as_str().into();
        self.keys = Keys::load(&opened.keys, opened.cursor, self.is_ordered());
        self.max_hold = naming.max_hold();
        self.targets.naming = naming;
        self.link.window = Window::new(self.options.page);
        (self.cursor, self.read_through) = (opened.cursor, opened.cursor);
        (self.last_seq, self.unsure) = (opened.last_seq, opened.last_seq);
        self.ledger.drop_open();
        self.ledger.take(0);
        (self.more, self.phase) = (true, Phase::Running);
        (self.settling, self.turns) = (None, Turns::FIRST);
        self.next_due = (opened.waiting > 0).then_some(now.wall);
        self.requests_at = Some(now.at);
        (self.jobs, self.pending, self.pinned) = (Load::default(), Load::default(), 0);
        self.tracked.clear();
        for id in self.targets.all() {
            self.targets[id].first.jobs.clear();
            self.targets[id].retry.jobs.clear();
            self.targets.changed.insert(id);
        }
        for call in self.calls.values() {
            for (message, ticket) in call.batch.messages.iter().zip(&call.tickets) {
                self.jobs.add(message);
                self.tracked.insert(message.seq);
                if let (Hold::Parked, Some(key)) = (ticket.stage.hold(), message.key_ref()) {
                    self.keys.load_parked(&key, false);
                }
            }
        }
        self.set_gauges();
    }

    /// Stops reads and calls of the broker from beginning, because the session is to end.
    pub fn halt(&mut self) {
        self.phase = Phase::Halted;
    }

    /// Cancels [`Self::halt`].
    pub fn proceed(&mut self) {
        self.phase = Phase::Running;
    }

    /// Keeps what the next lead needs, if messages wait for the broker. Frees the messages and
    /// keys, which the next session loads again.
    pub fn suspend(mut self) -> Option<Self> {
        if !self.waits_for_broker() || !self.calls.is_empty() {
            return None;
        }
        self.keys = Keys::default();
        (self.ledger, self.tracked) = Default::default();
        for id in self.targets.all() {
            let target = &mut self.targets[id];
            (target.first.jobs, target.retry.jobs) = Default::default();
        }
        Some(self)
    }

    /// Returns `None` if another lead came between, and may have changed the delivery records.
    pub fn resume(mut self, epoch: i64) -> Option<Self> {
        self.fence.epoch += 1;
        (self.fence.epoch == epoch).then_some(self)
    }

    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    fn is_halted(&self) -> bool {
        self.phase != Phase::Running
    }

    fn is_ordered(&self) -> bool {
        self.destination.order == Order::Key
    }

    /// Applies an event, or only the passing of time.
    pub fn step(&mut self, now: Now, event: Option<Event>) -> Result<(), Ended> {
        let is_page = matches!(event, Some(Event::Paged(_)));
        match event {
            None | Some(Event::Polled) => {}
            Some(Event::Paged(page)) => self.paged(page, now),
            Some(Event::Due(due)) => self.came_due(due, now),
            Some(Event::Parked(keys)) => self.unparked(keys, now)?,
            Some(Event::Requests(requests)) => self.requested(requests, now),
            Some(Event::Settled) => self.settled(),
            Some(Event::Published(returned)) => self.published(returned, now)?,
        }
        while let Some(id) = self.targets.next_to_review(now.at) {
            self.review(id, now);
        }
        if is_page {
            self.is_deferring = self.more && self.pending.rows == 0 && !self.held.is_empty();
        }
        self.ledger.close();
        if self.is_idle() && self.held.is_empty() {
            // What the broker did not take was discarded, or has expired.
            self.link.recover();
        }
        #[cfg(debug_assertions)]
        self.check_invariants();
        Ok(())
    }

    fn settled(&mut self) {
        let Some((through, released)) = self.settling.take() else {
            return;
        };
        self.cursor = self.cursor.max(through);
        for seq in released.seqs {
            self.tracked.remove(&seq);
        }
        released.keys.iter().for_each(|key| self.keys.unblock(key));
        self.keys.wake();
        self.set_gauges();
    }

    fn set_gauges(&self) {
        self.meters.cursor.set(self.cursor as f64);
        self.meters.blocked.set(self.keys.len() as f64);
    }
}
