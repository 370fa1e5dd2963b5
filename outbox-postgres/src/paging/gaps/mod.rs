//! Gaps: seqs that were allocated, but have no visible row yet.
//!
//! A seq is allocated before its transaction commits, so a reader can see 7 before 6. Skipping 6
//! would lose a message. Waiting for the oldest transaction would let one long transaction stall
//! everything. So 6 becomes a gap. It is read again when a transaction that may own it has ended,
//! and closed when no such transaction is left.
//!
//! A gap records only *where* a row may still appear. The row's xid and two snapshots decide
//! *whether* it is new (`reading`). Nearby gaps can therefore be merged safely, and there are never
//! more than [`GAPS_MAX`], however many seqs are rolled back. `outbox-postgres/README.md` has the
//! proof. This module does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use outbox_core::Seq;

/// The most gaps in memory. Beyond it, the closest ones are merged. Each costs 50 bytes here and 20
/// in the store. A lower limit would re-read more rows between merged gaps.
pub(crate) const GAPS_MAX: usize = 1_024;

/// The most gaps that a settle writes, which happens up to twenty times a second.
pub(crate) const GAPS_STORED_MAX: usize = 128;

/// The most single seqs that every page looks up, whether or not a transaction has ended. That is
/// cheaper than an extra statement.
pub(crate) const LOOK_UP_SEQS_MAX: usize = 256;

/// Every page looks up gaps younger than this, because their transactions usually end within
/// milliseconds.
const YOUNG: Duration = Duration::from_secs(1);

/// The most ranges that are re-read for the rows of long transactions.
const SPANS_MAX: usize = 16;

/// A gap this old is also closed by locks: `xmin` is held back by any transaction of the cluster,
/// even in another database, and then closes nothing.
const LOCK_RULE_AGE: Duration = Duration::from_millis(400);

/// How often the lock table is read while such a gap is open.
const LOCK_READ_PERIOD: Duration = Duration::from_millis(250);

/// The longest interval between two checks of open gaps while nothing new is written. It keeps a
/// gap cheap that stays open for hours, and delays a late message by at most this long.
const CHECK_PERIOD_MAX: Duration = Duration::from_millis(100);

/// One open gap. Its first seq is its key in the map.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Gap {
    hi: Seq,
    /// Every transaction that could have taken one of the seqs has an xid below this one. `None`
    /// until a settle has taken an xid after the page that found the gap.
    fence: Option<u64>,
    opened: Duration,
    /// No row in it was handed out. Otherwise only a row's xid shows whether it is new.
    exact: bool,
    /// No transaction that holds a lock on the message table can own one of the seqs, so the next
    /// page closes the gap.
    released: bool,
    /// Its age when the lock table last showed a transaction that could have taken one of the seqs.
    held_for: Duration,
}

impl Gap {
    /// Merges the following gap, which begins at `lo`, into this one.
    fn absorb(&mut self, lo: Seq, next: &Self) {
        self.exact = self.exact && next.exact && lo == self.hi + 1;
        self.hi = next.hi;
        self.fence = self.fence.zip(next.fence).map(|(a, b)| a.max(b));
        self.opened = self.opened.min(next.opened);
        self.released &= next.released;
        self.held_for = self.held_for.max(next.held_for);
    }
}

/// A fence for seqs that may not have been read yet: the sequence had reached `through` before
/// `xid` was allocated. Every transaction that took one of those seqs thus has a lower xid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EarlyFence {
    pub(crate) through: Seq,
    pub(crate) xid: u64,
}

impl EarlyFence {
    /// Returns whether no row can appear up to `hi` that a snapshot with this `xmin` does not show.
    pub(crate) fn closes(self, hi: Seq, xmin: u64) -> bool {
        hi <= self.through && self.xid <= xmin
    }
}

/// Single seqs that are looked up in the same snapshot as new ones are read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LookUp {
    pub(crate) seqs: Vec<Seq>,
    /// `seqs` contains every gap from this seq on. `None` if `seqs` is empty.
    from: Option<Seq>,
}

/// Every gap of one session.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps {
    /// Open gaps by first seq; they never overlap.
    open: BTreeMap<Seq, Gap>,
    /// When the gaps were last checked, and when the lock table was last read.
    checked_at: Option<Duration>,
    locks_read_at: Option<Duration>,
    /// The gaps have changed since they were last stored.
    changed: bool,
}

impl Gaps {
    /// Loads the stored gaps. `exact` means that no row in them was handed out.
    pub(crate) fn load(stored: &[(Seq, Seq)], exact: bool) -> Self {
        let mut gaps = Self::default();
        for &(lo, hi) in stored {
            gaps.insert(lo, hi, Duration::ZERO, exact);
        }
        gaps
    }

    fn insert(&mut self, lo: Seq, hi: Seq, opened: Duration, exact: bool) {
        let gap = Gap {
            hi,
            fence: None,
            opened,
            exact,
            released: false,
            held_for: Duration::ZERO,
        };
        self.open.insert(lo, gap);
        self.changed = true;
    }

    /// Adds the seqs that a page found missing. They follow every open gap.
    pub(crate) fn discover(&mut self, missing: &[(Seq, Seq)], now: Duration) {
        for &(lo, hi) in missing {
            self.insert(lo, hi, now, true);
        }
        if self.open.len() > GAPS_MAX {
            self.join_nearest();
        }
    }

    /// Halves the number of gaps.
    fn join_nearest(&mut self) {
        let bounds: Vec<_> = self.bounds().collect();
        let apart = farthest(&bounds, GAPS_MAX / 2);
        let mut joined: BTreeMap<Seq, Gap> = BTreeMap::new();
        for ((lo, gap), apart) in std::mem::take(&mut self.open).into_iter().zip(apart) {
            match joined.last_entry() {
                Some(mut last) if !apart => last.get_mut().absorb(lo, &gap),
                _ => drop(joined.insert(lo, gap)),
            }
        }
        self.open = joined;
    }

    /// Both ends of every gap, in order.
    pub(crate) fn bounds(&self) -> impl Iterator<Item = (Seq, Seq)> {
        self.open.iter().map(|(&lo, gap)| (lo, gap.hi))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// How many gaps are open, and the age of the oldest.
    pub(crate) fn count_and_age(&self, now: Duration) -> (u64, Duration) {
        let oldest = self.open.values().map(|gap| gap.opened).min();
        let age = oldest.map_or(Duration::ZERO, |opened| now.saturating_sub(opened));
        (self.open.len() as u64, age)
    }

    /// Like [`Gaps::count_and_age`], with the age for which a transaction is known to have held a
    /// gap. The gap of a rollback grows older too while a slow broker delays the next page.
    pub(crate) fn count_and_held_age(&self, now: Duration) -> (u64, Duration) {
        let (count, age) = self.count_and_age(now);
        let held = self.open.values().map(|gap| gap.held_for);
        (count, held.fold(age.min(LOCK_RULE_AGE), Duration::max))
    }

    /// Returns whether the gaps are due for a check: often while one is young, rarely once all are
    /// old.
    pub(crate) fn is_check_due(&self, now: Duration) -> bool {
        let youngest = self.open.values().map(|gap| gap.opened).max();
        let (Some(opened), Some(checked_at)) = (youngest, self.checked_at) else {
            return youngest.is_some();
        };
        now.saturating_sub(checked_at) >= check_period(now.saturating_sub(opened))
    }

    /// Records a check, and returns as many of the youngest gaps as a page looks up. None begins
    /// below `floor`.
    pub(crate) fn look_up(&mut self, floor: Seq, now: Duration) -> LookUp {
        self.checked_at = Some(now);
        self.youngest(floor, now)
    }

    /// Returns what [`Gaps::look_up`] would, without recording a check.
    pub(crate) fn youngest(&self, floor: Seq, now: Duration) -> LookUp {
        let mut look_up = LookUp::default();
        let young = |gap: &Gap| gap.exact && now.saturating_sub(gap.opened) < YOUNG;
        for (&lo, gap) in self.open.range(floor..).rev().take_while(|(_, g)| young(g)) {
            let length = usize::try_from(gap.hi - lo + 1).unwrap_or(usize::MAX);
            if length > LOOK_UP_SEQS_MAX - look_up.seqs.len() {
                break;
            }
            look_up.seqs.extend((lo..=gap.hi).rev());
            look_up.from = Some(lo);
        }
        look_up.seqs.reverse();
        look_up
    }

    /// Returns the ranges to re-read before any newer row is handed out, now that transaction
    /// `ended` or a later one has ended. They are few, inclusive and sorted, and exclude what was
    /// `looked_up`.
    pub(crate) fn owed(&self, ended: u64, looked_up: &LookUp) -> Vec<(Seq, Seq)> {
        let may_hold = |gap: &Gap| gap.fence.is_none_or(|fence| ended < fence);
        let below = looked_up.from.unwrap_or(Seq::MAX);
        let gaps = self.open.range(..below).filter(|(_, gap)| may_hold(gap));
        let gaps: Vec<_> = gaps.map(|(&lo, gap)| (lo, gap.hi)).collect();
        join(gaps, SPANS_MAX)
    }

    /// Removes the seq of a newly visible row from its gap. Returns false if it was in no open gap,
    /// which means that the row was already handed out.
    pub(crate) fn saw(&mut self, seq: Seq) -> bool {
        let full = self.open.len() >= GAPS_MAX;
        let Some((&lo, gap)) = self.open.range_mut(..=seq).next_back() else {
            return false;
        };
        if gap.hi < seq {
            return false;
        }
        self.changed = true;
        if full && lo < seq && seq < gap.hi {
            gap.exact = false;
            return true;
        }
        let gap = gap.clone();
        self.open.remove(&lo);
        if seq < gap.hi {
            self.open.insert(seq + 1, gap.clone());
        }
        if lo < seq {
            self.open.insert(lo, Gap { hi: seq - 1, ..gap });
        }
        true
    }

    /// Closes the gaps that no transaction can still fill. Every row that a snapshot with this
    /// `xmin` shows must have been read.
    pub(crate) fn close(&mut self, xmin: u64) {
        let dead = |gap: &Gap| gap.released || gap.fence.is_some_and(|fence| fence <= xmin);
        let before = self.open.len();
        self.open.retain(|_, gap| !dead(gap));
        self.changed |= self.open.len() < before;
    }

    /// Whether the lock table should be read now, after the page.
    pub(crate) fn wants_locks(&mut self, now: Duration) -> bool {
        let (_, age) = self.count_and_age(now);
        let read = self
            .locks_read_at
            .is_none_or(|at| now.saturating_sub(at) >= LOCK_READ_PERIOD);
        let wants = age >= LOCK_RULE_AGE && read;
        if wants {
            self.locks_read_at = Some(now);
        }
        wants
    }

    /// Records the lowest xid that holds a lock on the message table, as read after the last page.
    /// `None` means that no transaction holds one.
    pub(crate) fn locks_read(&mut self, oldest: Option<u64>) {
        for gap in self.open.values_mut() {
            gap.released = match (oldest, gap.fence) {
                (None, _) => true,
                (Some(oldest), Some(fence)) => fence <= oldest,
                (Some(_), None) => false,
            };
            if !gap.released && gap.fence.is_some() {
                gap.held_for = self
                    .locks_read_at
                    .unwrap_or_default()
                    .saturating_sub(gap.opened);
            }
        }
    }

    /// Returns whether the gaps have changed since they were last stored.
    pub(crate) fn have_changed(&self) -> bool {
        self.changed
    }

    /// Records that transaction `xid` has stored the gaps. It was allocated after every page so
    /// far, so it fences the gaps that have no fence yet.
    pub(crate) fn stored(&mut self, xid: u64) {
        self.changed = false;
        self.fence(xid);
    }

    /// Fences the gaps that have no fence yet. `xid` must have been taken after every page so far.
    pub(crate) fn fence(&mut self, xid: u64) {
        for gap in self.open.values_mut() {
            gap.fence.get_or_insert(xid);
        }
    }

    /// Fences the gaps that `early` covers, and that have no fence yet.
    pub(crate) fn fence_early(&mut self, early: EarlyFence) {
        let gaps = self.open.values_mut();
        for gap in gaps.take_while(|gap| gap.hi <= early.through) {
            gap.fence.get_or_insert(early.xid);
        }
    }
}

/// Returns the interval between two checks of a seq that has been missing for `age`.
pub(crate) fn check_period(age: Duration) -> Duration {
    (age / 8).min(CHECK_PERIOD_MAX)
}

/// Merges the closest of these sorted, disjoint ranges until at most `count` are left.
pub(crate) fn join(ranges: Vec<(Seq, Seq)>, count: usize) -> Vec<(Seq, Seq)> {
    if ranges.len() <= count {
        return ranges;
    }
    let apart = farthest(&ranges, count);
    let mut joined: Vec<(Seq, Seq)> = Vec::with_capacity(count);
    for ((lo, hi), apart) in ranges.into_iter().zip(apart) {
        match joined.last_mut() {
            Some(last) if !apart => last.1 = hi,
            _ => joined.push((lo, hi)),
        }
    }
    joined
}

/// Returns for each range whether it starts one of `count` groups. The first range does, and so do
/// those farthest from their predecessors.
fn farthest(ranges: &[(Seq, Seq)], count: usize) -> Vec<bool> {
    let distance = |index: &usize| ranges[*index].0 - ranges[*index - 1].1;
    let mut indexes: Vec<usize> = (1..ranges.len()).collect();
    let near = indexes.len().saturating_sub(count - 1);
    if near > 0 {
        indexes.select_nth_unstable_by_key(near - 1, distance);
    }
    let mut apart = vec![true; ranges.len()];
    for &index in &indexes[..near] {
        apart[index] = false;
    }
    apart
}

#[cfg(test)]
mod tests;
