//! The reader's side: pages, settlements that come later, and crashes, as `session`, `page`,
//! `settle` and the relay drive them.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use futures_util::FutureExt;
use outbox_core::{PageLimit, Seq};

use super::cached::{CachedTable, Shared};
use super::faults::Fault;
use super::guarantees::Violation;
use super::server::Visible;
use super::table::World;
use crate::paging::gaps::{EarlyFence, GAPS_MAX, GAPS_STORED_MAX};
use crate::paging::reading::{PageRows, RangeQuery, Reading, Stored};
use crate::paging::snapshot::Snapshot;
use crate::sharing::{Reader, Tick};

/// Pages in a row that may hand out nothing although messages wait.
const EMPTY_PAGES_MAX: u32 = 1;

/// The reader is idle after this many consecutive polls without work. That is one second, because a
/// check of the gaps may be deferred.
const IDLE_POLLS: u32 = 333;

/// Most seqs that are read again at a time.
const READ_AGAIN_SEQS: Seq = 200;

/// How the reader is driven for a while.
#[derive(Clone, Copy, Debug)]
pub(super) struct Behavior {
    pub(super) limit: PageLimit,
    /// Most messages and page ends that are read and not settled.
    pub(super) read_ahead: usize,
    /// One in this many actions is a settlement.
    pub(super) settles: usize,
    /// One in this many actions is a crash.
    pub(super) crashes: usize,
    /// Gaps that begin in an earlier window are not looked up.
    pub(super) window: Seq,
}

/// What was handed out, in the order in which it is settled.
#[derive(Clone, Copy, Debug)]
enum Sent {
    Late(Seq),
    Message(Seq),
    EndOfPage(Seq),
}

#[derive(Debug)]
pub(super) struct Session {
    reading: Reading,
    /// The progress in the store.
    stored: Stored,
    stored_age: Duration,
    /// Messages that were settled, while others of their page were not. Where gaps were joined they
    /// come again.
    half_settled: HashSet<Seq>,
    /// Those of the page that is being settled.
    of_page: Vec<Seq>,
    /// Age of the oldest gap when the session opened, and when that was.
    age: Duration,
    opened: Duration,
    sent: VecDeque<Sent>,
    more: bool,
    pub(super) behavior: Behavior,
    empty_pages: u32,
    /// The lock holders after the previous page.
    holders_before: Vec<u32>,
    pub(super) gaps_most: usize,
    /// The number of gaps that were loaded. An earlier release stored them without a limit.
    gaps_loaded: usize,
    /// Set if other sessions read beside this one.
    pub(super) shared: Option<Shared>,
}

impl Session {
    pub(super) fn new(behavior: Behavior) -> Self {
        Self {
            reading: Reading::load(Stored::default()),
            stored: Stored::default(),
            stored_age: Duration::ZERO,
            half_settled: HashSet::new(),
            of_page: Vec::new(),
            age: Duration::ZERO,
            opened: Duration::ZERO,
            sent: VecDeque::new(),
            more: true,
            behavior,
            empty_pages: 0,
            holders_before: Vec::new(),
            gaps_most: 0,
            gaps_loaded: 0,
            shared: None,
        }
    }

    /// Resumes from the stored state alone.
    fn open(&mut self, world: &mut World) {
        self.reading = Reading::load(self.stored.clone());
        (self.age, self.opened) = (self.stored_age, world.now);
        (self.more, self.empty_pages) = (true, 0);
        self.gaps_loaded = self.stored.gaps.len();
        if let Some(shared) = &mut self.shared {
            shared.reader = Reader::new();
        }
        self.sent.clear();
        self.of_page.clear();
        world.guarantees.begin_session(self.half_settled.clone());
    }

    fn now(&self, world: &World) -> Duration {
        self.age + (world.now - self.opened)
    }

    /// Performs one action: a crash, a settlement, or a page.
    pub(super) fn act(&mut self, world: &mut World) -> Result<(), Violation> {
        world.steps += 1;
        if world.random.one_in(self.behavior.crashes) {
            self.crash(world);
        } else if world.random.one_in(self.behavior.settles)
            || self.sent.len() >= self.behavior.read_ahead
        {
            let part = world.random.below(self.sent.len() + 1);
            match world.random.one_in(2) {
                true => self.settle(world, self.whole_pages(part)),
                false => self.settle_all(world),
            }
        } else {
            self.poll(world)?;
        }
        Ok(())
    }

    /// Part of a page may be settled; but without a snapshot only the whole of it, as the relay
    /// always does.
    fn whole_pages(&self, count: usize) -> usize {
        if self.stored.snapshot.is_some() {
            return count;
        }
        let mut sent = self.sent.iter().take(count);
        sent.rposition(|sent| matches!(sent, Sent::EndOfPage(_)))
            .map_or(0, |last| last + 1)
    }

    /// Everything this session knew is gone; the next one may find itself on another store.
    fn crash(&mut self, world: &mut World) {
        match world.random.below(20) {
            0..6 => self.convert(world),
            6 => self.copy(world),
            _ => {}
        }
        self.open(world);
    }

    /// Simulates the migration of a store that recorded each missing seq and no snapshot, while
    /// writers continue.
    fn convert(&mut self, world: &World) {
        let may_come = |seq: &Seq| {
            let row = world.server.row(*seq);
            row.open || (row.commit > 0 && row.ours && !world.guarantees.is_settled(*seq))
        };
        self.stored.gaps = ranges((1..=self.stored.cursor).filter(may_come));
        self.stored.late_scan = None;
        let gaps = self.stored.gaps.iter();
        let mut there = gaps.flat_map(|&(lo, hi)| world.server.rows(lo, hi));
        let now = world.server.snapshot();
        // The blank snapshot makes every row in a gap new. No snapshot applies to the rows of
        // another cluster.
        let is_foreign = there.any(|(_, row)| !now.shows(row.xid));
        let no_snapshot = is_foreign || world.has(Fault::ConvertedWithoutSnapshot);
        self.stored.snapshot = (!no_snapshot).then(|| "3:3:".parse().expect("a snapshot"));
    }

    /// Restored into another cluster, and adopted there: `admin_adopt_progress.sql`.
    fn copy(&mut self, world: &mut World) {
        let known = self.stored.snapshot.as_ref();
        let known = known.map(|known| Visible::read(&known.to_string()));
        let late_scan = self.stored.late_scan.as_ref();
        let late_scan = late_scan.map(|late_scan| {
            (
                Visible::read(&late_scan.snapshot.to_string()),
                late_scan.through,
            )
        });
        let is_new = |seq, xid| {
            let looked =
                |(late_scan, through): &(Visible, Seq)| seq <= *through && late_scan.shows(xid);
            known.as_ref().is_none_or(|known| !known.shows(xid))
                && !late_scan.as_ref().is_some_and(looked)
        };
        let gaps = self.stored.gaps.iter();
        let rows = gaps.flat_map(|&(lo, hi)| world.server.rows(lo, hi));
        self.stored.gaps = ranges(
            rows.filter(|&(seq, row)| is_new(seq, row.xid))
                .map(|(seq, _)| seq),
        );
        (self.stored.snapshot, self.stored.late_scan) = (None, None);
        world.copies += 1;
        let mut first_xid = (1 << 40) * world.copies;
        if world.random.one_in(3) {
            (first_xid, world.guarantees.xids_mixed) = (3, true);
        }
        world.server.copy(first_xid);
        world.writers.forget_all();
    }

    /// Polls, and reads a page if there may be one.
    pub(super) fn poll(&mut self, world: &mut World) -> Result<(), Violation> {
        self.others_read(world);
        self.read_ahead(world);
        let last_taken = world.server.last_value();
        if !self.more && !self.reading.wants_a_page(last_taken, self.now(world)) {
            return Ok(());
        }
        let now = self.now(world);
        let from = self.reading.position() + 1;
        let bound = last_taken.min(world.same_until(from));
        let floor = (from - 1) / self.behavior.window * self.behavior.window + 1;
        // Another session's snapshot may be older than what waits.
        let waiting = self.waits(world, bound) && self.shared.is_none();
        let shared = self.shared.as_mut();
        let mut table = CachedTable { world, shared };
        let page = self.reading.page(
            &mut table,
            (floor, bound, last_taken),
            self.behavior.limit,
            now,
        );
        let part = page
            .now_or_never()
            .expect("nothing waits")
            .map_err(|e| e.to_string())?;
        self.check_progress(&part, waiting)?;
        let found = self.hand_out(world, part)?;
        self.read_again(world)?;
        self.more &= found;
        if self.reading.wants_locks(now) {
            self.others_read(world);
            world.others_run();
            let holders = match world.has(Fault::LocksBeforePage) {
                true => std::mem::take(&mut self.holders_before),
                false => world.server.holders(),
            };
            self.reading.locks_read(holders.into_iter());
            if let Some(shared) = &mut self.shared {
                shared.reader.advance(Tick::now());
            }
        }
        if world.has(Fault::LocksBeforePage) {
            self.holders_before = world.server.holders();
        }
        self.check_memory(now)
    }

    /// Every second poll reads the next page's rows into the cache.
    fn read_ahead(&mut self, world: &mut World) {
        let now = self.now(world);
        if let Some(shared) = &mut self.shared
            && world.random.one_in(2)
        {
            let wanted = RangeQuery {
                after: self.reading.position(),
                bound: world.server.last_value(),
                look_up: &self.reading.look_up(0, now),
                limit: self.behavior.limit,
            };
            let read = shared.read_ahead(world, &wanted);
            read.now_or_never().expect("nothing waits");
        }
    }

    fn others_read(&mut self, world: &mut World) {
        if let Some(shared) = &mut self.shared {
            for _ in 0..world.random.below(3) {
                let read = shared.another_reads(world, self.reading.position());
                read.now_or_never().expect("nothing waits");
            }
        }
    }

    /// Returns whether a page must find a row after the position.
    fn waits(&self, world: &World, bound: Seq) -> bool {
        let behind = self.reading.position() + 1;
        world.server.rows(behind, bound).next().is_some()
    }

    fn check_progress(&mut self, part: &PageRows, waiting: bool) -> Result<(), Violation> {
        let progressed = part.through >= part.from || !part.late.is_empty() || !waiting;
        self.empty_pages = if progressed { 0 } else { self.empty_pages + 1 };
        match self.empty_pages > EMPTY_PAGES_MAX {
            true => Err(format!("{} pages in a row found nothing", self.empty_pages)),
            false => Ok(()),
        }
    }

    /// Returns whether the page had rows or advanced the position.
    fn hand_out(&mut self, world: &mut World, part: PageRows) -> Result<bool, Violation> {
        let late = part.late.iter().filter(|row| row.message.is_some());
        let mut sent: Vec<Sent> = late.map(|row| Sent::Late(row.seq)).collect();
        let messages = part
            .messages
            .iter()
            .map(|message| Sent::Message(message.seq));
        match world.has(Fault::LateAfterNewer) {
            true => drop(sent.splice(0..0, messages)),
            false => sent.extend(messages),
        }
        let found = !sent.is_empty() || part.through >= part.from;
        self.more = part.more;
        if let (Some(lsn), false) = (part.unflushed, world.has(Fault::NotFlushed)) {
            world.server.flushed = world.server.flushed.max(lsn as u32);
        }
        for sent in &sent {
            if let Sent::Late(seq) | Sent::Message(seq) = sent {
                world.guarantees.hand_out(&world.server, *seq)?;
            }
        }
        self.sent.extend(sent);
        if found {
            self.sent.push_back(Sent::EndOfPage(part.through));
        }
        Ok(found)
    }

    /// Checks what the scan after a marker would return for a random range that was already read.
    fn read_again(&self, world: &mut World) -> Result<(), Violation> {
        world.others_run();
        let lo = 1 + world.random.below(self.reading.position() as usize + 1) as Seq;
        let hi = self.reading.position().min(lo + READ_AGAIN_SEQS);
        let Some(unread) = self.reading.unread((lo, hi)) else {
            return Ok(());
        };
        let since = unread.since.map(|since| Visible::read(&since.to_string()));
        for (seq, row) in world.server.rows(lo, hi).filter(|(_, row)| row.ours) {
            let in_gap = unread.gaps.iter().any(|gap| (gap.0..=gap.1).contains(&seq));
            let shown = since.as_ref().is_some_and(|since| since.shows(row.xid));
            let left_out = match world.fault {
                Some(Fault::MarkersReadAll) => false,
                Some(Fault::MarkersSkipGaps) => in_gap,
                _ => in_gap && !shown,
            };
            world.guarantees.read_again(seq, left_out)?;
        }
        Ok(())
    }

    pub(super) fn settle_all(&mut self, world: &mut World) {
        self.settle(world, self.sent.len());
    }

    /// Settles the first `count` of what was sent. The reader may crash before it gets the
    /// response.
    fn settle(&mut self, world: &mut World, count: usize) {
        let (mut cursor, mut late, mut settled) = (self.stored.cursor, Vec::new(), Vec::new());
        let mut half_settled = self.half_settled.clone();
        let mut of_page = std::mem::take(&mut self.of_page);
        for sent in self.sent.drain(..count) {
            match sent {
                Sent::Late(seq) => late.push(seq),
                Sent::Message(seq) | Sent::EndOfPage(seq) => cursor = cursor.max(seq),
            }
            match sent {
                Sent::Late(seq) | Sent::Message(seq) => {
                    half_settled.insert(seq);
                    of_page.push(seq);
                }
                Sent::EndOfPage(_) => {
                    for seq in of_page.drain(..) {
                        half_settled.remove(&seq);
                    }
                }
            }
            if let Sent::Late(seq) | Sent::Message(seq) = sent {
                settled.push(seq);
            }
        }
        let moved = cursor > self.stored.cursor || self.reading.owes_a_settlement();
        if !moved && late.is_empty() {
            self.of_page = of_page;
            return;
        }
        if world.has(Fault::LateSettledEarly) {
            let rest = self.sent.iter();
            late.extend(rest.filter_map(|sent| match sent {
                Sent::Late(seq) => Some(*seq),
                _ => None,
            }));
        }
        let mut stored = self.reading.settle(cursor, &late);
        let is_blank = stored.snapshot.as_ref().is_none_or(Snapshot::is_blank);
        let few = stored.gaps.len() <= GAPS_STORED_MAX || is_blank;
        assert!(few, "{} gaps are stored", stored.gaps.len());
        if let (true, Some(seen)) = (world.has(Fault::StoredSnapshotTooNew), &world.last_seen) {
            stored.snapshot = seen.text().parse().ok();
        }
        if world.has(Fault::LateScanNotStored) {
            stored.late_scan = None;
        }
        let mut through = world.server.last_value();
        let transaction = world.server.begin();
        let fence = world.server.take_xid(transaction);
        world.others_run();
        if world.has(Fault::EarlyFenceCoversLaterSeqs) {
            through = world.server.last_value();
        }
        if world.random.one_in(self.behavior.crashes) {
            world.server.end(transaction, false);
            return self.crash(world);
        }
        world.server.end(transaction, true);
        settled
            .into_iter()
            .for_each(|seq| world.guarantees.settle(seq));
        (self.stored, self.stored_age) = (stored, self.reading.gaps(self.now(world)).1);
        (self.half_settled, self.of_page) = (half_settled, of_page);
        if world.random.one_in(self.behavior.crashes) {
            return self.crash(world);
        }
        self.reading
            .settled(match (world.has(Fault::FenceIsXmax), &world.last_seen) {
                (true, Some(seen)) => seen.xmax,
                _ => fence,
            });
        self.reading.fence_early(EarlyFence {
            through,
            xid: fence,
        });
    }

    /// Reads and settles until nothing is left to do. All writers must have ended.
    pub(super) fn drain(&mut self, world: &mut World) -> Result<(), Violation> {
        (self.behavior.limit, self.behavior.crashes) = (PageLimit::default(), usize::MAX);
        let mut idle = 0;
        for _ in 0..100_000 {
            self.poll(world)?;
            self.settle_all(world);
            world.now += Duration::from_millis(3);
            let last_taken = world.server.last_value();
            let wants = self.more || self.reading.wants_a_page(last_taken, self.now(world));
            let open = self.reading.gaps(world.now).0;
            let busy = wants || open > 0 || self.reading.owes_a_settlement();
            idle = if busy || !self.sent.is_empty() {
                0
            } else {
                idle + 1
            };
            if idle > IDLE_POLLS {
                return self.check_drained(world);
            }
        }
        Err(format!("the reader never comes to rest: {self:?}"))
    }

    fn check_drained(&self, world: &World) -> Result<(), Violation> {
        if self.reading.position() != world.server.last_value() || self.reading.has_gaps() {
            return Err(format!("the reader rests too early: {self:?}"));
        }
        if !self.stored.gaps.is_empty() {
            return Err(format!("gaps stay in the store: {:?}", self.stored.gaps));
        }
        world.guarantees.at_the_end(&world.server)
    }

    /// Checks that merging bounds the number of gaps.
    fn check_memory(&mut self, now: Duration) -> Result<(), Violation> {
        let gaps = self.reading.gaps(now).0 as usize;
        self.gaps_most = self.gaps_most.max(gaps);
        match gaps > GAPS_MAX.max(self.gaps_loaded) {
            true => Err(format!("{gaps} gaps are kept")),
            false => Ok(()),
        }
    }
}

/// Seqs in order, as ranges.
fn ranges(seqs: impl Iterator<Item = Seq>) -> Vec<(Seq, Seq)> {
    let mut ranges: Vec<(Seq, Seq)> = Vec::new();
    for seq in seqs {
        match ranges.last_mut() {
            Some(last) if last.1 + 1 == seq => last.1 = seq,
            _ => ranges.push((seq, seq)),
        }
    }
    ranges
}
