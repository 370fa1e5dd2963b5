//! Decides which rows of the message table are new, and in which order they are handed out.
//!
//! The reader keeps one invariant: *every row at or below `position` that `snapshot` shows was
//! handed out*. A page takes a newer snapshot, and restores the invariant in this order:
//!
//! 1. The *late* rows: those at or below the position that only the newer snapshot shows, because
//!    their transactions ended in between. All of them are read, however many pages that takes.
//! 2. The rows after the position, which advances only now.
//!
//! So the position passes only ranges that were read completely in one snapshot. If a writer saw
//! one message committed before it enqueued another, they are delivered in that order. Rows never
//! change, so several statements can read what one snapshot shows. [`Gaps`] only record where late
//! rows may be.
//!
//! This module reads through [`MessageTable`], so that a simulation can replace the server.
//! `outbox-postgres/README.md` has the proof.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{PageLimit, Pending, Seq, StoreError, Unrouted};

use super::gaps::{EarlyFence, GAPS_STORED_MAX, Gaps, LookUp, check_period, join};
use super::snapshot::Snapshot;
use super::unread::Unread;
use super::unsettled::{LateScan, Unsettled};

/// Seqs at the end of the table become an ordinary gap once they have been missing for this long.
/// Until then the next page reads them again, because most commit within a millisecond, in order.
const TAIL_AGE_MAX: Duration = Duration::from_millis(100);

/// Most seqs that one statement reads again for late rows: a second or so on a cold disk.
const LATE_SCAN_SEQS: Seq = 1_000_000;

/// Ranges that are this close are re-read in one statement. Scanning the old rows between them
/// costs less than another statement.
const NEAR_SEQS: Seq = 5_000;

/// The reads that [`Reading`] needs.
pub(crate) trait MessageTable {
    /// Reads the single seqs and the range after the position, in one snapshot.
    async fn read_range(&mut self, wanted: &RangeQuery<'_>) -> Result<RangeResult, StoreError>;

    /// Reads rows again that only the newer one of two snapshots shows.
    async fn late(&mut self, wanted: &LateQuery<'_>) -> Result<LateResult, StoreError>;
}

/// A range of new seqs to read.
#[derive(Debug)]
pub(crate) struct RangeQuery<'a> {
    /// The exclusive start of the range.
    pub(crate) after: Seq,
    /// The inclusive end of the range.
    pub(crate) bound: Seq,
    /// Single seqs below the range, which are read too.
    pub(crate) look_up: &'a [Seq],
    pub(crate) limit: PageLimit,
}

/// The result of a [`RangeQuery`], from one snapshot.
#[derive(Debug)]
pub(crate) struct RangeResult {
    pub(crate) snapshot: Snapshot,
    /// A WAL position after every commit that the snapshot shows.
    pub(crate) insert_lsn: i64,
    pub(crate) flush_lsn: i64,
    /// The rows that were looked up; `None` when they were too large for a page, and not read.
    pub(crate) looked_up: Option<Vec<LateRow>>,
    /// The range's messages that are routed to this destination.
    pub(crate) messages: Vec<Pending>,
    /// The seqs below `last` that have no visible row.
    pub(crate) missing: Vec<(Seq, Seq)>,
    /// The range's last visible seq, or `after` if it has none.
    pub(crate) last: Seq,
    /// The limit ended the range at `last`.
    pub(crate) cut: bool,
    /// The range's other messages, counted by topic.
    pub(crate) foreign: BTreeMap<Arc<str>, Unrouted>,
}

/// Rows to read again.
#[derive(Debug)]
pub(crate) struct LateQuery<'a> {
    pub(crate) lo: Seq,
    pub(crate) hi: Seq,
    /// The rows that this snapshot shows were handed out. With `None`, every row is read.
    pub(crate) since: Option<&'a Snapshot>,
    /// The rows that this snapshot does not show are left for a later page.
    pub(crate) until: &'a Snapshot,
    pub(crate) limit: PageLimit,
}

/// Late rows, in order of seq.
#[derive(Debug, Default)]
pub(crate) struct LateResult {
    pub(crate) rows: Vec<LateRow>,
    /// The limit ended the read after this seq.
    pub(crate) cut: Option<Seq>,
}

/// A row below the position.
#[derive(Debug)]
pub(crate) struct LateRow {
    pub(crate) seq: Seq,
    pub(crate) topic: Arc<str>,
    /// `None` if it is not routed to this destination.
    pub(crate) message: Option<Pending>,
}

/// What one page hands out.
#[derive(Debug, Default)]
pub(crate) struct PageRows {
    /// Sorted by seq. They are delivered before `messages`.
    pub(crate) late: Vec<LateRow>,
    pub(crate) messages: Vec<Pending>,
    /// The first seq after the previous position.
    pub(crate) from: Seq,
    /// The position now.
    pub(crate) through: Seq,
    /// The WAL position that must be flushed before the rows are handed out, unless it already is.
    pub(crate) unflushed: Option<i64>,
    /// More rows can be read immediately.
    pub(crate) more: bool,
    /// As in [`RangeResult`].
    pub(crate) foreign: BTreeMap<Arc<str>, Unrouted>,
}

/// A read whose late rows exceed one page. The newer rows wait here until all late ones are out.
#[derive(Debug)]
struct PartialRead {
    found: RangeResult,
    bound: Seq,
    /// Where late rows have not been read yet.
    owed: VecDeque<(Seq, Seq)>,
}

/// Allocated seqs at the end of the table that have no visible row.
#[derive(Clone, Copy, Debug)]
struct Tail {
    /// The last seq before them.
    after: Seq,
    /// The last allocated seq at the last check.
    last_taken: Seq,
    since: Duration,
    checked_at: Duration,
}

/// A reader's persistent state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) cursor: Seq,
    /// Everything at or below the cursor that it shows is settled. `None`: every row in `gaps` is
    /// new.
    pub(crate) snapshot: Option<Snapshot>,
    /// How far a scan for late rows is settled, if it takes several pages and the stored gaps are
    /// merged.
    pub(crate) late_scan: Option<LateScan>,
    /// Where rows may still appear, as ranges with both ends included.
    pub(crate) gaps: Vec<(Seq, Seq)>,
}

/// One session's position in the message table, with its gaps.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    position: Seq,
    /// `None`: no row of a gap was handed out yet, whatever snapshots show.
    snapshot: Option<Snapshot>,
    gaps: Gaps,
    early_fence: EarlyFence,
    tail: Option<Tail>,
    held: Option<PartialRead>,
    unsettled: Unsettled,
}

impl Reading {
    /// Resumes from the stored state, at time 0.
    pub(crate) fn load(stored: Stored) -> Self {
        let gaps = Gaps::load(&stored.gaps, stored.snapshot.is_none());
        let late_scan = stored.late_scan.as_ref();
        Self {
            position: stored.cursor,
            tail: None,
            held: late_scan.map(|late_scan| PartialRead::rest_of(late_scan, &gaps, stored.cursor)),
            gaps,
            early_fence: EarlyFence::default(),
            snapshot: stored.snapshot.clone(),
            unsettled: Unsettled::load(stored.cursor, stored.snapshot, stored.late_scan),
        }
    }

    /// The last page ended here.
    pub(crate) fn position(&self) -> Seq {
        self.position
    }

    /// How many gaps are open, and the longest that a transaction is known to have held one.
    pub(crate) fn gaps(&self, now: Duration) -> (u64, Duration) {
        self.gaps.count_and_held_age(now)
    }

    /// Returns whether a row at or below the position may still appear, or is late and unsettled.
    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty() || self.unsettled.has_late()
    }

    /// Returns the unread part of a range at or below the position. Returns `None` during a scan
    /// for late rows that takes several pages, because only its last page determines that.
    pub(crate) fn unread(&self, (lo, hi): (Seq, Seq)) -> Option<Unread<'_>> {
        let gaps = self.gaps.bounds().filter(|gap| gap.0 <= hi && gap.1 >= lo);
        self.held.is_none().then(|| Unread {
            gaps: gaps.collect(),
            since: self.snapshot.as_ref(),
        })
    }

    /// Whether a page may find something, when `last_taken` is the last seq that was taken.
    pub(crate) fn wants_a_page(&self, last_taken: Seq, now: Duration) -> bool {
        let moved = match &self.tail {
            // No seq was allocated since the last check, but an earlier one may have committed.
            Some(tail) if tail.last_taken == last_taken => tail.is_check_due(now),
            _ => last_taken > self.position,
        };
        moved || self.held.is_some() || self.gaps.is_check_due(now)
    }

    /// Returns the seqs that a page would look up now.
    pub(crate) fn look_up(&self, floor: Seq, now: Duration) -> Vec<Seq> {
        self.gaps.youngest(floor, now).seqs
    }

    /// Reads the next page, no further than `bound`. Gaps that begin below `floor` are not looked
    /// up with every page.
    pub(crate) async fn page(
        &mut self,
        table: &mut impl MessageTable,
        (floor, bound, last_taken): (Seq, Seq, Seq),
        limit: PageLimit,
        now: Duration,
    ) -> Result<PageRows, StoreError> {
        let mut held = match self.held.take() {
            Some(held) => held,
            None if bound <= self.position && self.gaps.is_empty() => {
                self.tail = None;
                return Ok(self.part());
            }
            None => {
                let bound = bound.max(self.position);
                self.begin_read(table, (floor, bound), limit, now).await?
            }
        };
        let late = self.late_rows(table, &mut held, limit).await?;
        let mut part = match held.owed.is_empty() {
            true => self.complete(held, late, last_taken, now),
            false => self.keep_for_later(held, late),
        };
        part.more |= self.held.is_some();
        Ok(part)
    }

    fn part(&self) -> PageRows {
        PageRows {
            from: self.position + 1,
            through: self.position,
            ..PageRows::default()
        }
    }

    async fn begin_read(
        &mut self,
        table: &mut impl MessageTable,
        (floor, bound): (Seq, Seq),
        limit: PageLimit,
        now: Duration,
    ) -> Result<PartialRead, StoreError> {
        let mut look_up = self.gaps.look_up(floor, now);
        let wanted = RangeQuery {
            after: self.position,
            bound,
            look_up: &look_up.seqs,
            limit,
        };
        let found = table.read_range(&wanted).await?;
        if found.looked_up.is_none() {
            look_up = Default::default();
        }
        let owed = self.owed(&found.snapshot, &look_up);
        Ok(PartialRead {
            found,
            bound,
            owed: owed.into(),
        })
    }

    /// Returns the ranges in which the snapshot `newer` may show late rows.
    fn owed(&self, newer: &Snapshot, looked_up: &LookUp) -> Vec<(Seq, Seq)> {
        let Some(known) = self.snapshot.as_ref().filter(|known| !known.is_blank()) else {
            // Every row in a gap is new. Merging gaps would needlessly read the rows between them.
            return self.gaps.bounds().collect();
        };
        let ended = newer.first_ended_since(known);
        let mut owed = ended.map_or(Vec::new(), |xid| self.gaps.owed(xid, looked_up));
        owed.dedup_by(|next, last| {
            let near = next.0 - last.1 <= NEAR_SEQS;
            last.1 = if near { next.1 } else { last.1 };
            near
        });
        owed
    }

    /// Reads late rows until there are no more, or until the page is full.
    async fn late_rows(
        &mut self,
        table: &mut impl MessageTable,
        held: &mut PartialRead,
        mut room: PageLimit,
    ) -> Result<Vec<LateRow>, StoreError> {
        let mut late = Vec::new();
        while let Some((lo, hi)) = held.owed.pop_front() {
            let wanted = LateQuery {
                lo,
                hi: hi.min(lo + LATE_SCAN_SEQS - 1),
                since: self.snapshot.as_ref(),
                until: &held.found.snapshot,
                limit: room,
            };
            let found = table.late(&wanted).await?;
            let through = found.cut.unwrap_or(wanted.hi);
            if through < hi {
                held.owed.push_front((through + 1, hi));
            }
            let before = late.len();
            for row in found.rows {
                // The store's snapshot may be older than what was settled between the gaps.
                if self.gaps.saw(row.seq) {
                    let bytes = row.message.as_ref().map_or(0, |m| m.payload.len());
                    room.rows = room.rows.saturating_sub(1);
                    room.bytes = room.bytes.saturating_sub(bytes);
                    late.push(row);
                }
            }
            // A read that was cut before any new row has used none of the page's room.
            let full = found.cut.is_some() && late.len() > before;
            if full || room.rows == 0 || room.bytes == 0 {
                break;
            }
        }
        Ok(late)
    }

    /// Hands out late rows alone: nothing newer may overtake the rest of them.
    fn keep_for_later(&mut self, held: PartialRead, late: Vec<LateRow>) -> PageRows {
        let snapshot = &held.found.snapshot;
        self.unsettled
            .hand_out(self.position, snapshot, false, &late);
        let unflushed = held.found.unflushed();
        self.held = Some(held);
        PageRows {
            late,
            unflushed,
            ..self.part()
        }
    }

    /// Every late row was read: the position may move.
    fn complete(
        &mut self,
        held: PartialRead,
        mut late: Vec<LateRow>,
        last_taken: Seq,
        now: Duration,
    ) -> PageRows {
        let PartialRead { found, bound, .. } = held;
        let unflushed = found.unflushed();
        for row in found.looked_up.into_iter().flatten() {
            if self.gaps.saw(row.seq) {
                late.push(row);
            }
        }
        self.gaps.close(found.snapshot.xmin());
        let through = match found.cut {
            true => found.last,
            false => self.end_of_range(found.last, bound, last_taken, now),
        };
        let mut gaps = found.missing;
        if found.last < through {
            gaps.push((found.last + 1, through));
        }
        // The rollbacks of a backlog would otherwise make each page read the last one's range
        // again.
        let early = self.early_fence;
        gaps.retain(|&(_, hi)| !early.closes(hi, found.snapshot.xmin()));
        self.gaps.discover(&gaps, now);
        self.gaps.fence_early(early);
        let from = self.position + 1;
        self.position = through;
        self.unsettled
            .hand_out(through, &found.snapshot, true, &late);
        self.snapshot = Some(found.snapshot);
        PageRows {
            late,
            messages: found.messages,
            from,
            through,
            unflushed,
            foreign: found.foreign,
            more: found.cut || (through >= from && through < last_taken && self.tail.is_none()),
        }
    }

    /// Returns the new position after a range was read to its `bound`: the last visible seq, or
    /// `bound` once the remaining seqs have been missing long enough to become a gap.
    fn end_of_range(&mut self, last: Seq, bound: Seq, last_taken: Seq, now: Duration) -> Seq {
        if last >= bound {
            self.tail = None;
            return bound;
        }
        let since = match self.tail {
            Some(tail) if tail.after == last => tail.since,
            _ => now,
        };
        if now.saturating_sub(since) >= TAIL_AGE_MAX {
            self.tail = None;
            return bound;
        }
        self.tail = Some(Tail {
            after: last,
            last_taken,
            since,
            checked_at: now,
        });
        last
    }

    /// Whether the lock table should be read now.
    pub(crate) fn wants_locks(&mut self, now: Duration) -> bool {
        self.held.is_none() && self.gaps.wants_locks(now)
    }

    /// Records the transactions that hold a lock on the message table, according to `pg_locks`.
    pub(crate) fn locks_read(&mut self, holders: impl Iterator<Item = u32>) {
        if let Some(snapshot) = &self.snapshot {
            let oldest = holders.map(|xid| snapshot.full_xid(xid)).min();
            self.gaps.locks_read(oldest);
        }
    }

    /// Returns whether even an empty settlement is useful: the stored gaps are outdated, or a gap
    /// needs a fence.
    pub(crate) fn owes_a_settlement(&self) -> bool {
        self.gaps.have_changed()
    }

    /// Returns the state to store once the rows up to `cursor` and the `late` ones are settled.
    pub(crate) fn settle(&mut self, cursor: Seq, late: &[Seq]) -> Stored {
        self.unsettled.settle(cursor, late);
        let gaps = self.unsettled.gaps(self.gaps.bounds(), cursor);
        let snapshot = self.unsettled.snapshot().cloned();
        // Without a snapshot, every row in a gap is delivered again. Merged gaps would then repeat
        // rows that were settled long ago.
        let joins = snapshot.as_ref().is_some_and(|s| !s.is_blank());
        Stored {
            cursor,
            snapshot,
            late_scan: self.unsettled.late_scan().filter(|_| joins).cloned(),
            gaps: match joins {
                true => join(gaps, GAPS_STORED_MAX),
                false => gaps,
            },
        }
    }

    /// Records that the settle in transaction `xid` has committed.
    pub(crate) fn settled(&mut self, xid: u64) {
        self.gaps.stored(xid);
    }

    /// Another session has allocated `xid` after the snapshot of the last page.
    pub(crate) fn fence(&mut self, xid: u64) {
        self.gaps.fence(xid);
    }

    /// Keeps `fence` for the next pages, unless an older one still covers some: a lower xid closes
    /// gaps sooner.
    pub(crate) fn fence_early(&mut self, fence: EarlyFence) {
        if self.early_fence.through <= self.position {
            self.early_fence = fence;
        }
    }
}

impl PartialRead {
    /// Resumes another session's scan for late rows. It finishes in the same snapshot before a
    /// newer one is taken.
    fn rest_of(late_scan: &LateScan, gaps: &Gaps, position: Seq) -> Self {
        let rest = gaps.bounds().filter(|&(_, hi)| hi > late_scan.through);
        let rest = rest.map(|(lo, hi)| (lo.max(late_scan.through + 1), hi));
        Self {
            found: RangeResult {
                snapshot: late_scan.snapshot.clone(),
                insert_lsn: 0,
                flush_lsn: 0,
                looked_up: None,
                messages: Vec::new(),
                missing: Vec::new(),
                last: position,
                cut: false,
                foreign: BTreeMap::new(),
            },
            bound: position,
            owed: rest.collect(),
        }
    }
}

impl RangeResult {
    fn unflushed(&self) -> Option<i64> {
        (self.flush_lsn < self.insert_lsn).then_some(self.insert_lsn)
    }
}

impl Tail {
    fn is_check_due(&self, now: Duration) -> bool {
        let age = now.saturating_sub(self.since);
        now.saturating_sub(self.checked_at) >= check_period(age)
    }
}

/// A message of that seq, for tests.
#[cfg(test)]
pub(crate) fn message(seq: Seq) -> Pending {
    Pending {
        seq,
        id: uuid::Uuid::nil(),
        topic: "t".into(),
        key: None,
        payload: bytes::Bytes::new(),
        content_type: "application/json".into(),
        headers: None,
        created_at: chrono::DateTime::UNIX_EPOCH,
        deliver_after: None,
        expires_at: None,
        late: false,
        attempts: 0,
        redelivery: 0,
        unreadable: None,
    }
}

#[cfg(test)]
mod tests;
