//! Rows that one session has read, for the pages of others. This module knows no database.
//!
//! A committed row never changes, so every later snapshot shows it. A seq without a row is missing
//! only in the snapshots that were found to lack it. A page is therefore built from one [`View`],
//! and ends at the first seq for which the cache has neither a row nor that finding.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use outbox_core::{PageLimit, Pending, Seq, limits};

use super::Tick;
use super::budget::Budget;
use crate::paging::foreign;
use crate::paging::reading::{LateRow, RangeQuery, RangeResult};
use crate::paging::snapshot::Snapshot;

/// The memory of a row beside its topic, key, headers and payload, with the map's unused slots.
const ROW_BYTES: usize = 512;

/// How many snapshots are kept. Sessions at different positions each need their own.
const VIEWS_MAX: usize = 4;

/// The most rows that one page passes, including those of other destinations.
const SPAN_ROWS_MAX: usize = limits::PAGE_ROWS_MAX;

/// The most single seqs that a statement looks up between cached rows.
const LOOK_UP_MAX: usize = 2_048;

/// A committed row.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) seq: Seq,
    pub(crate) topic: Arc<str>,
    /// `None` if no session wanted the payload.
    pub(crate) message: Option<Pending>,
    /// A route is known to cover it.
    pub(crate) routed: bool,
}

/// What a statement must read so that a page can be built.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Lacking {
    pub(crate) after: Seq,
    pub(crate) bound: Seq,
    /// In order, and at or below `after`.
    pub(crate) look_up: Vec<Seq>,
}

impl Lacking {
    /// Returns what a statement has covered that read on to `reach`. A seq above `taken_before`,
    /// the sequence's value before the statement, may have been taken after the snapshot. It counts
    /// as missing only below a row.
    pub(crate) fn read_ahead(&self, reach: Seq, taken_before: Seq) -> Self {
        Self {
            after: self.after,
            bound: reach.min(taken_before),
            look_up: self.look_up.clone(),
        }
    }
}

/// The result of that statement. Its messages must be durable.
#[derive(Debug)]
pub(crate) struct Fetched {
    /// Taken before the statement was sent.
    pub(crate) began: Tick,
    pub(crate) snapshot: Snapshot,
    pub(crate) insert_lsn: i64,
    pub(crate) flush_lsn: i64,
    /// In seq order.
    pub(crate) rows: Vec<Row>,
    /// The limit ended the range at the last row.
    pub(crate) cut: bool,
}

/// Which results a session may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader {
    /// Earlier statements may have run before a crash or a repair of the sequence.
    opened: Tick,
    /// The session's last snapshot and lock read were taken before this.
    horizon: Tick,
    /// The view of its last page, which may serve the next one too.
    view: Option<Tick>,
}

impl Reader {
    pub(crate) fn new() -> Self {
        let opened = Tick::now();
        Self {
            opened,
            horizon: opened,
            view: None,
        }
    }

    pub(super) fn opened(&self) -> Tick {
        self.opened
    }

    pub(super) fn horizon(&self) -> Tick {
        self.horizon
    }

    /// Requires the next snapshot to be taken after `tick`.
    pub(crate) fn advance(&mut self, tick: Tick) {
        (self.horizon, self.view) = (self.horizon.max(tick), None);
    }
}

/// One statement's snapshot.
#[derive(Debug)]
struct View {
    began: Tick,
    ended: Tick,
    snapshot: Snapshot,
    insert_lsn: i64,
    flush_lsn: i64,
    /// Seqs that were taken before the snapshot, and that it does not show. Sorted and disjoint.
    missing: Vec<(Seq, Seq)>,
}

impl View {
    /// Returns whether the snapshot is known to show no row from `lo` through `hi`.
    fn lacks(&self, lo: Seq, hi: Seq) -> bool {
        let at = self.missing.partition_point(|range| range.1 < hi);
        self.missing.get(at).is_some_and(|range| range.0 <= lo)
    }

    fn shows(&self, cached: &Cached) -> bool {
        cached.began == self.began || cached.ended < self.began
    }
}

#[derive(Debug)]
struct Cached {
    row: Row,
    /// The ticks of the statement that read it.
    began: Tick,
    ended: Tick,
}

/// The rows that one statement added.
#[derive(Debug)]
struct Chunk {
    began: Tick,
    seqs: Vec<Seq>,
    bytes: usize,
}

/// The rows and snapshots of the latest statements.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    rows: BTreeMap<Seq, Cached>,
    /// Oldest first, as are the views.
    chunks: VecDeque<Chunk>,
    views: VecDeque<View>,
    budget: Budget,
}

impl Cache {
    /// Returns whether a page after `position` may need no statement.
    pub(super) fn has_news(&self, reader: &Reader, position: Seq) -> bool {
        let is_new = |view: &View| view.began > reader.horizon;
        let continues = |view: &View| {
            reader.view == Some(view.began) && self.rows.range(position + 1..).next().is_some()
        };
        self.views
            .iter()
            .any(|view| is_new(view) || continues(view))
    }

    /// Builds the response to `wanted`, if the cache holds one that is new to `reader`.
    ///
    /// Only the messages that are `ours` count against the limit. Unrouted rows above `counted` are
    /// reported as foreign.
    pub(crate) fn serve(
        &self,
        reader: &mut Reader,
        wanted: &RangeQuery<'_>,
        ours: impl Fn(Seq, &str) -> bool,
        counted: Seq,
    ) -> Option<RangeResult> {
        for view in self.views.iter().rev() {
            let is_new = view.began > reader.horizon;
            if !is_new && reader.view != Some(view.began) {
                continue;
            }
            let session_view = SessionView {
                rows: &self.rows,
                view,
                opened: reader.opened,
                ours: &ours,
            };
            let useful = |found: &RangeResult| found.last > wanted.after || is_new && !found.cut;
            if let Some(found) = session_view.page(wanted, counted).filter(useful) {
                (reader.horizon, reader.view) = (view.ended, Some(view.began));
                return Some(found);
            }
        }
        None
    }

    /// Returns what a statement must read for `wanted`: the seqs between cached rows, and the range
    /// after them unless they fill the page.
    pub(crate) fn lacking(
        &self,
        reader: &Reader,
        wanted: &RangeQuery<'_>,
        ours: impl Fn(Seq, &str) -> bool,
    ) -> Lacking {
        let usable = |Cached { row, began, .. }: &Cached| {
            *began > reader.opened && (row.message.is_some() || !ours(row.seq, &row.topic))
        };
        let absent = |seq: &&Seq| !self.rows.get(seq).is_some_and(usable);
        let mut look_up: Vec<Seq> = wanted.look_up.iter().filter(absent).copied().collect();
        let (mut after, mut rows) = (wanted.after, 0);
        for cached in within(&self.rows, wanted).take_while(|cached| usable(cached)) {
            if look_up.len() as Seq + cached.row.seq - after > LOOK_UP_MAX as Seq {
                break;
            }
            look_up.extend(after + 1..cached.row.seq);
            (after, rows) = (cached.row.seq, rows + 1);
        }
        let is_full = rows >= wanted.limit.rows.min(SPAN_ROWS_MAX);
        Lacking {
            after,
            bound: if is_full { after } else { wanted.bound },
            look_up,
        }
    }

    /// Adds the result of the statement that read `asked`. Every session has read up to `passed`.
    pub(crate) fn insert(&mut self, asked: &Lacking, fetched: Fetched, passed: Seq) {
        let (began, ended) = (fetched.began, Tick::now());
        let seqs: Vec<Seq> = fetched.rows.iter().map(|row| row.seq).collect();
        let bytes = fetched.rows.iter().map(Row::bytes).sum();
        self.evict(bytes, passed);
        if self.views.len() == VIEWS_MAX {
            self.views.pop_front();
        }
        self.views.push_back(View {
            began,
            ended,
            snapshot: fetched.snapshot,
            insert_lsn: fetched.insert_lsn,
            flush_lsn: fetched.flush_lsn,
            missing: missing(asked, &seqs, fetched.cut),
        });
        for row in fetched.rows {
            self.rows.insert(row.seq, Cached { row, began, ended });
        }
        if !seqs.is_empty() {
            self.budget.add(bytes);
            self.chunks.push_back(Chunk { began, seqs, bytes });
        }
    }

    /// Drops the oldest rows until `bytes` more fit, and rows that no session needs any more. The
    /// rows of the last statements stay, because they may fill gaps below `passed`.
    fn evict(&mut self, bytes: usize, passed: Seq) {
        while let Some(oldest) = self.chunks.front() {
            let is_passed = self.chunks.len() >= VIEWS_MAX && oldest.seqs.last() <= Some(&passed);
            if !is_passed && self.budget.has_room_for(bytes) {
                return;
            }
            for seq in &oldest.seqs {
                if self.rows.get(seq).is_some_and(|c| c.began == oldest.began) {
                    self.rows.remove(seq);
                }
            }
            self.budget.remove(oldest.bytes);
            self.chunks.pop_front();
        }
    }
}

impl Row {
    fn bytes(&self) -> usize {
        ROW_BYTES + self.message.as_ref().map_or(0, Pending::size)
    }
}

/// The cached rows in the range of `wanted`, as far as one page reaches.
fn within<'a>(
    rows: &'a BTreeMap<Seq, Cached>,
    wanted: &RangeQuery<'_>,
) -> impl Iterator<Item = &'a Cached> {
    let bound = wanted.bound;
    let rows = rows.range(wanted.after + 1..).map(|(_, cached)| cached);
    rows.take_while(move |cached| cached.row.seq <= bound)
        .take(SPAN_ROWS_MAX)
}

/// Returns the seqs that a statement read and did not find. It `found` the others, in order.
fn missing(asked: &Lacking, found: &[Seq], cut: bool) -> Vec<(Seq, Seq)> {
    let mut ranges: Vec<(Seq, Seq)> = Vec::new();
    let mut add = |lo: Seq, hi: Seq| match ranges.last_mut() {
        _ if lo > hi => {}
        Some(last) if last.1 + 1 == lo => last.1 = hi,
        _ => ranges.push((lo, hi)),
    };
    let (looked_up, range) = found.split_at(found.partition_point(|&seq| seq <= asked.after));
    for seq in &asked.look_up {
        if looked_up.binary_search(seq).is_err() {
            add(*seq, *seq);
        }
    }
    let mut last = asked.after;
    for &seq in range {
        add(last + 1, seq - 1);
        last = seq;
    }
    if !cut {
        add(last + 1, asked.bound);
    }
    ranges
}

/// The cache as one session sees it in one snapshot.
struct SessionView<'a, F> {
    rows: &'a BTreeMap<Seq, Cached>,
    view: &'a View,
    opened: Tick,
    ours: &'a F,
}

impl<F: Fn(Seq, &str) -> bool> SessionView<'_, F> {
    fn shows(&self, cached: &Cached) -> bool {
        cached.began > self.opened && self.view.shows(cached)
    }

    /// Returns `None` if a seq to look up is unknown.
    fn page(&self, wanted: &RangeQuery<'_>, counted: Seq) -> Option<RangeResult> {
        let looked_up = self.look_up(wanted.look_up)?;
        let mut found = RangeResult {
            snapshot: self.view.snapshot.clone(),
            insert_lsn: self.view.insert_lsn,
            flush_lsn: self.view.flush_lsn,
            looked_up: fits(&looked_up, wanted.limit).then_some(looked_up),
            messages: Vec::new(),
            missing: Vec::new(),
            last: wanted.after,
            cut: false,
            foreign: BTreeMap::new(),
        };
        self.fill(&mut found, wanted, counted);
        found.cut = found.last < wanted.bound && !self.view.lacks(found.last + 1, wanted.bound);
        Some(found)
    }

    fn look_up(&self, seqs: &[Seq]) -> Option<Vec<LateRow>> {
        let mut rows = Vec::new();
        for &seq in seqs.iter().filter(|&&seq| !self.view.lacks(seq, seq)) {
            let row = &self.rows.get(&seq).filter(|cached| self.shows(cached))?.row;
            let message = match (self.ours)(seq, &row.topic) {
                true => Some(Pending {
                    late: true,
                    ..row.message.clone()?
                }),
                false => None,
            };
            let topic = row.topic.clone();
            rows.push(LateRow {
                seq,
                topic,
                message,
            });
        }
        Some(rows)
    }

    /// Adds rows until the limit is reached or a seq is unknown.
    fn fill(&self, found: &mut RangeResult, wanted: &RangeQuery<'_>, counted: Seq) {
        let mut bytes = 0;
        for Cached { row, .. } in within(self.rows, wanted).filter(|cached| self.shows(cached)) {
            let gap = (row.seq > found.last + 1).then_some((found.last + 1, row.seq - 1));
            if gap.is_some_and(|(lo, hi)| !self.view.lacks(lo, hi)) {
                return;
            }
            if (self.ours)(row.seq, &row.topic) {
                let Some(message) = &row.message else { return };
                bytes += message.payload.len();
                let is_full =
                    found.messages.len() >= wanted.limit.rows || bytes > wanted.limit.bytes;
                if is_full && !found.messages.is_empty() {
                    return;
                }
                found.messages.push(message.clone());
            } else if !row.routed && row.seq > counted {
                foreign::count(&mut found.foreign, &row.topic, row.seq);
            }
            found.missing.extend(gap);
            found.last = row.seq;
        }
    }
}

fn fits(rows: &[LateRow], limit: PageLimit) -> bool {
    let messages = || rows.iter().filter_map(|row| row.message.as_ref());
    let bytes: usize = messages().map(|message| message.payload.len()).sum();
    messages().count() <= limit.rows && bytes <= limit.bytes
}

#[cfg(test)]
mod tests;
