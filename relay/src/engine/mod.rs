//! The loop of one destination: read a page, publish it, settle.
//!
//! One task owns the session and makes every decision; the publisher's task only publishes. What
//! the loop knows lives as long as the session and not longer: after any error of the store both
//! are dropped, and a new session reads everything again.
//!
//! - `stretch`: from a page to a batch; who is sent, parked, scheduled, expired.
//! - `publisher`: batches in order, outages waited out; `outage`: their backoff and alert.
//! - `unreadable`: what no broker ever sees.
//! - `outcome`, `exceptions`: what failed, and what gets another turn; `held`: what the broker has no place for.
//! - `turns`: when those are sent; `share`: how much time they get.
//! - `requests`: what operators asked for.
//! - `failing`: sessions that end before anything gets through; `progress`: when to give up.
//! - `pace`: when to read; `commons`: what all destinations share.
//! - `changes`: what the next settle writes.

mod changes;
mod commons;
mod context;
mod exceptions;
mod failing;
mod held;
mod outage;
mod outcome;
mod pace;
mod progress;
mod publisher;
mod requests;
mod share;
mod stretch;
#[cfg(test)]
pub(crate) mod testing;
mod turns;
mod unreadable;

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use outbox_core::{Batch, Broker, Destination, Fence, Order, Seq, Session, Stopped, StoreError};
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::keys::Keys;
use crate::limits;
use crate::triage::Lane;
pub(crate) use changes::cut;
use changes::{Changes, Ledger};
pub(crate) use commons::Commons;
use commons::Paging;
pub(crate) use context::{Context, Lead};
use pace::Pace;
pub(crate) use progress::{Progress, bounded_by};
use publisher::{Publisher, Report, Verdict, Work};
use stretch::{Planner, Stretch};
use turns::Turns;

/// Why the loop ended. Whatever it is, the session is over.
#[derive(Debug)]
pub(crate) enum Ended {
    /// It was asked to: everything in flight is settled.
    Stopped,
    /// An operator changed something: open again, with the same lease.
    Changed,
    /// The broker is unreachable from here: everything in flight is settled.
    Stalled,
    /// The lease's deadline passed.
    LeaseOver,
    /// The broker has seen a newer epoch.
    Fenced,
    /// The broker holds messages of another history of the store.
    Forked(Stopped),
    /// The store failed.
    Store(StoreError),
}

/// One session's loop.
pub(crate) struct Engine {
    context: Arc<Context>,
    session: Box<dyn Session>,
    destination: Destination,
    control_version: i64,
    fence: Fence,
    /// The broker takes no message twice.
    drops_duplicates: bool,
    publisher: Publisher,
    keys: Keys,
    ledger: Ledger,
    /// Up to this seq an earlier leader may have sent messages without having settled them.
    unsure: Seq,
    /// The settled cursor.
    cursor: Seq,
    /// Where reading has got to.
    read_through: Seq,
    /// Stretches read and not handed out, in order.
    backlog: VecDeque<Stretch>,
    serial: u64,
    /// There may be more right behind the last page.
    more: bool,
    pace: Pace,
    /// Set while it holds pages, except in an outage.
    paging: Option<Paging>,
    bell: watch::Receiver<()>,
    settled_at: Option<Instant>,
    /// The time that is reserved for the next settle.
    settle_slot: Option<Instant>,
    /// Messages sent since.
    unsettled: usize,
    /// When the next row is due, as far as known.
    next_due: Option<DateTime<Utc>>,
    /// The same for the rows of a stretch that is half sent, which are not written yet.
    begun_due: Option<DateTime<Utc>>,
    turns: Turns,
    /// Requests were applied since the message table was last polled.
    requests_owe_a_poll: bool,
    /// When operators' requests are looked at next; `None`: none wait.
    requests_at: Option<Instant>,
    /// A stretch came back broken: nothing is handed out until all that was out is back too.
    recall: bool,
    rng: StdRng,
}

impl Engine {
    /// Takes over a session that was just opened.
    pub(crate) fn new(context: Arc<Context>, session: Box<dyn Session>, epoch: i64) -> Self {
        let opened = session.opened();
        let destination = opened.destination.clone();
        let ordered = destination.order == Order::Key;
        Self {
            control_version: opened.control_version,
            fence: Fence {
                incarnation: opened.incarnation.as_str().into(),
                destination: opened.publisher.as_str().into(),
                epoch,
            },
            drops_duplicates: context.broker.capabilities().drops_duplicates,
            keys: Keys::load(&opened.keys, opened.cursor, ordered),
            ledger: Ledger::default(),
            unsure: opened
                .last_seq
                .min(opened.cursor + outbox_core::limits::UNSETTLED_MAX as Seq),
            cursor: opened.cursor,
            read_through: opened.cursor,
            backlog: VecDeque::new(),
            serial: 0,
            more: true,
            pace: Pace::new(context.commons.polls.clone()),
            paging: None,
            bell: context.bell.clone(),
            settled_at: None,
            settle_slot: None,
            unsettled: 0,
            next_due: (opened.waiting > 0).then(|| context.clock.now()),
            begun_due: None,
            turns: Turns::default(),
            requests_owe_a_poll: false,
            requests_at: None,
            recall: false,
            rng: context.random(epoch.unsigned_abs()),
            publisher: Publisher::spawn(context.clone(), opened.last_seq, Lane::Pages),
            destination,
            session,
            context,
        }
    }

    /// Runs until asked to stop, or until the session cannot go on.
    ///
    /// # Cancellation
    /// Dropping it drops the session and what is in flight; what was not settled is sent again by
    /// the next leader.
    pub(crate) async fn run(mut self) -> Ended {
        // Rows that wait have their turn first, which tells what is still held.
        if self.next_due.is_none() {
            self.context.tried_before(None);
        }
        let ended = match self.work().await {
            Ok(ended) | Err(ended) => ended,
        };
        if matches!(ended, Ended::Store(_)) {
            self.let_flight_land().await;
        }
        ended
    }

    /// The control flow of a destination, all of it.
    async fn work(&mut self) -> Result<Ended, Ended> {
        self.apply_requests().await?;
        loop {
            while let Some(report) = self.publisher.try_next().or_else(|| self.turns.try_next()) {
                self.take(report)?;
            }
            if self.context.deadline.is_over() {
                return Ok(Ended::LeaseOver);
            }
            if let Some(ended) = self.asked_to_end() {
                self.finish().await?;
                return Ok(ended);
            }
            if self.settle_is_due() {
                self.settle().await?;
            } else if self.may_hand_out() {
                self.hand_out();
            } else if self.turn_is_wanted() {
                self.turns.waits();
                match self.publisher.out() + self.backlog.len() {
                    0 => self.turn().await?,
                    _ => self.rest().await?,
                }
            } else if self.requests_are_wanted() {
                match self.publisher.out() + self.backlog.len() {
                    0 => self.apply_requests().await?,
                    _ => self.rest().await?,
                }
            } else if self.read_is_wanted() {
                self.read().await?;
            } else {
                self.rest().await?;
            }
        }
    }

    fn asked_to_end(&self) -> Option<Ended> {
        if self.context.stop.is_cancelled() {
            return Some(Ended::Stopped);
        }
        if self.context.broker_has_stalled() {
            return Some(Ended::Stalled);
        }
        let wanted = *self.context.control.borrow();
        (wanted > self.control_version).then_some(Ended::Changed)
    }

    /// Takes in what is in flight and settles it.
    async fn finish(&mut self) -> Result<(), Ended> {
        self.publisher.halt();
        self.turns.halt();
        while self.publisher.out() > 0 {
            let report = self.publisher.next().await.ok_or_else(publisher_died)?;
            self.take(report)?;
        }
        if self.turns.is_out() {
            let report = self.turns.next().await.ok_or_else(publisher_died)?;
            self.take(report)?;
        }
        self.leave_begun();
        self.settle().await
    }

    /// After a failure of the store: the batch in flight should reach its end before the next
    /// session sends the same messages, or their copies could mix.
    async fn let_flight_land(&mut self) {
        self.publisher.halt();
        self.turns.halt();
        // The publish deadline and the lease both bound this wait.
        while self.publisher.out() > 0 && self.publisher.next().await.is_some() {}
        if self.turns.is_out() {
            self.turns.next().await;
        }
    }

    fn is_publishing(&self) -> bool {
        self.publisher.out() > 0 || self.turns.is_out()
    }

    fn take(&mut self, mut report: Report) -> Result<(), Ended> {
        match report.verdict {
            Verdict::LeaseOver => return Err(Ended::LeaseOver),
            Verdict::Fenced => return Err(Ended::Fenced),
            Verdict::Forked(seq) => return Err(Ended::Forked(Stopped::Forked { seq })),
            Verdict::Clean | Verdict::Broken => {}
        }
        self.unsettled += report.count;
        if let Work::Stretch(_) = report.work {
            self.recall |= report.verdict == Verdict::Broken;
            self.recall &= self.publisher.out() > 0;
            self.turns.page_was_sent(report.count);
        }
        match std::mem::replace(&mut report.work, Work::Stretch(Stretch::default())) {
            Work::Stretch(stretch) if report.verdict == Verdict::Clean => {
                self.stretch_is_over(stretch);
            }
            Work::Stretch(stretch) => self.stretch_came_back(stretch, report),
            Work::Exceptions(turn) => {
                self.turns.end(&report);
                self.turn_is_over(turn, report);
            }
        }
        Ok(())
    }

    /// Everything of a stretch is sent, or in its changes.
    fn stretch_is_over(&mut self, stretch: Stretch) {
        self.note(&stretch.changes);
        self.begun_due = None;
        self.context
            .meters
            .late
            .increment(stretch.late.len() as u64);
        self.ledger
            .passed(stretch.through, stretch.late, stretch.changes);
    }

    /// Rows changed without the cursor.
    fn commit_changes(&mut self, changes: Changes) {
        self.note(&changes);
        self.ledger.changed(changes);
    }

    /// Keeps what is known in memory in step with rows about to be written.
    fn note(&mut self, changes: &Changes) {
        self.next_due = [self.next_due, changes.next_due()]
            .into_iter()
            .flatten()
            .min();
    }

    fn settle_is_due(&mut self) -> bool {
        if self.ledger.is_urgent() {
            return true;
        }
        if !self.has_to_settle() {
            self.settle_slot = None;
            return false;
        }
        let has_come = |at: Option<Instant>| at.is_none_or(|at| Instant::now() >= at);
        if self.settle_slot.is_none() && has_come(self.settle_at()) {
            self.settle_slot = Some(self.context.commons.settle_slot());
        }
        let many = self.unsettled >= limits::UNSETTLED_SETTLE;
        many || self.settle_slot.is_some() && has_come(self.settle_slot)
    }

    fn has_to_settle(&self) -> bool {
        !self.ledger.is_empty() || self.session.owes_a_settlement()
    }

    /// When the next settle may be; `None` for at once.
    fn settle_at(&self) -> Option<Instant> {
        let interval = self.context.options.settle_interval;
        self.settle_slot.or(self.settled_at.map(|at| at + interval))
    }

    async fn settle(&mut self) -> Result<(), Ended> {
        if !self.has_to_settle() {
            return Ok(());
        }
        let began = Instant::now();
        let settlement = self.ledger.take(self.cursor);
        bounded(&self.context, "settle", self.session.settle(&settlement)).await?;
        if settlement.through > self.cursor {
            // A message that was tried again says nothing about the next page, nor do gaps.
            self.context.got_through();
            self.cursor = settlement.through;
        }
        (self.settled_at, self.settle_slot) = (Some(Instant::now()), None);
        self.unsettled = 0;
        let meters = &self.context.meters;
        meters.settle.record(began.elapsed().as_secs_f64());
        meters.settles.increment(1);
        meters.cursor.set(self.cursor as f64);
        meters.blocked.set(self.keys.len() as f64);
        Ok(())
    }

    fn may_hand_out(&self) -> bool {
        let has_room = !self.recall && self.publisher.out() < limits::JOBS_OUT_MAX;
        has_room && (self.backlog.front()).is_some_and(|next| !self.turns.hold_back(next))
    }

    fn hand_out(&mut self) {
        let Some(mut stretch) = self.backlog.pop_front() else {
            return;
        };
        let batch = self.plan(&mut stretch);
        self.publisher.send(batch, Work::Stretch(stretch));
    }

    fn plan(&mut self, stretch: &mut Stretch) -> Option<Batch> {
        let (ordered, last_seq) = (self.ordered(), self.last_seq());
        Planner {
            keys: &mut self.keys,
            meters: &self.context.meters,
            now: self.context.clock.now(),
            ordered,
            fence: &self.fence,
            last_seq,
            unsure: self.unsure,
        }
        .plan(stretch)
    }

    fn ordered(&self) -> bool {
        self.destination.order == Order::Key
    }

    /// The last seq that the store is known to have taken.
    fn last_seq(&self) -> Seq {
        self.session.opened().last_seq.max(self.read_through)
    }

    fn read_is_wanted(&self) -> bool {
        self.may_read() && (self.more || self.pace.is_due())
    }

    async fn read(&mut self) -> Result<(), Ended> {
        self.requests_owe_a_poll = false;
        self.turns.polled();
        let read = self.pace.begin(self.more);
        if read.polls() && !bounded(&self.context, "poll", self.session.poll()).await? {
            self.pace.missed(read);
            self.context.got_through();
            return Ok(());
        }
        let commons = &self.context.commons;
        self.paging.get_or_insert_with(|| commons.paging());
        let limit = commons.page_limit(self.context.broker.page_limit());
        let page = bounded(&self.context, "page", self.session.page(limit)).await?;
        let found = !page.messages.is_empty() || page.through > self.read_through;
        self.pace.paged(read, page.through, found);
        if !found {
            // A page may be read in vain while gaps are open.
            self.context.got_through();
        }
        self.more = page.more && found;
        self.context.saw(&page);
        if found {
            self.read_through = self.read_through.max(page.through);
            self.serial += 1;
            self.backlog.push_back(Stretch::of(page, self.serial));
        }
        Ok(())
    }

    /// Waits until something happens.
    async fn rest(&mut self) -> Result<(), Ended> {
        self.context.watch_lag(self.oldest());
        self.context.watch_held();
        let is_idle = !self.is_publishing() && self.backlog.is_empty() && !self.more;
        if is_idle && self.context.held.oldest().is_none() {
            // The messages that the broker did not take were discarded, or have expired.
            self.context.recovered();
        }
        if is_idle || self.context.in_outage() {
            self.paging = None;
        }
        self.context.watch_outage();
        // The settle of its late messages closes a gap, and without one no page is read to say so.
        if !self.session.has_gaps() {
            self.context.no_gaps();
        }
        self.plan_own_poll();
        let (wake, reads) = (self.wake(), self.would_read());
        let mut control = self.context.control.clone();
        let known = self.control_version;
        // Every arm is cancel-safe: `next` takes a report only when it resolves, and the others
        // are a timer, a token and a watch, which are looked at again in the next round.
        let report = tokio::select! {
            report = self.publisher.next() => Some(report.ok_or_else(publisher_died)?),
            report = self.turns.next() => Some(report.ok_or_else(publisher_died)?),
            () = self.pace.woken(), if reads => None,
            () = tokio::time::sleep_until(wake) => None,
            () = self.context.stop.cancelled() => None,
            Ok(_) = control.wait_for(|version| *version > known) => None,
            Ok(()) = self.bell.changed() => {
                self.pace.rung();
                None
            }
        };
        match report {
            Some(report) => self.take(report),
            None => Ok(()),
        }
    }

    /// Returns whether the loop would read if that were due.
    fn would_read(&self) -> bool {
        self.may_read() && !self.turn_is_wanted() && !self.requests_are_wanted()
    }

    /// Sets a poll of this destination's own where it cannot rely on the polls of others.
    fn plan_own_poll(&mut self) {
        if self.requests_owe_a_poll || self.turns.owes_a_poll || self.context.is_failing() {
            self.pace.poll_within(self.context.options.poll_busy);
        } else if self.session.has_gaps() {
            // The others may not have this gap, and its message may come without a ring.
            self.pace.poll_within(limits::POLL_WITHOUT_BELL);
        }
    }

    /// When to look again if nothing happens before.
    fn wake(&self) -> Instant {
        let now = Instant::now();
        let mut wake = now + limits::TICK.min(self.context.deadline.left());
        if let Some(at) = self.pace.next().filter(|_| self.would_read()) {
            wake = wake.min(at);
        }
        if let Some(at) = self.requests_at.filter(|at| *at > now) {
            wake = wake.min(at);
        }
        if let Some(at) = self.turns.resume_at() {
            wake = wake.min(at);
        }
        if let (true, Some(at)) = (self.has_to_settle(), self.settle_at()) {
            wake = wake.min(at);
        }
        if let Some(due) = self.next_due {
            let left = (due - self.context.clock.now()).to_std();
            let left = left.unwrap_or_default();
            if !left.is_zero() {
                wake = wake.min(now + left);
            }
        }
        // One may have become wanted since the loop checked. Then no report will end this wait.
        let is_wanted = self.turn_is_wanted() || self.requests_are_wanted();
        match is_wanted && self.publisher.out() == 0 {
            true => now,
            false => wake,
        }
    }

    fn oldest(&self) -> Option<DateTime<Utc>> {
        let waiting = self.backlog.iter().find_map(|s| s.oldest);
        self.publisher.oldest().or(waiting)
    }
}

/// A call of the store, bounded in time.
async fn bounded<T>(
    context: &Context,
    what: &'static str,
    call: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, Ended> {
    context.store_call(what, call).await.map_err(Ended::Store)
}

fn unexpected(context: &str, what: &str) -> Ended {
    Ended::Store(StoreError::Other {
        context: context.to_owned(),
        source: what.into(),
    })
}

fn publisher_died() -> Ended {
    unexpected(
        "publish",
        "the publisher task ended, possibly because a broker adapter panicked",
    )
}
