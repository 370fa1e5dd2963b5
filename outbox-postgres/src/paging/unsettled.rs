//! Tracks the pages that are not settled yet, to decide which snapshot is stored with the cursor.
//!
//! Pages are read ahead of settlements. The store keeps the invariant of `reading` for its cursor:
//! *every row at or below the cursor that the stored snapshot shows is settled*. That holds for a
//! page's snapshot once that page and all earlier ones are settled, including their late rows. An
//! unsettled late row stays a gap in the store, so that the next session finds it.

use std::collections::{BTreeMap, VecDeque};

use outbox_core::Seq;

use super::reading::LateRow;
use super::snapshot::Snapshot;

/// The progress of a scan for late rows that takes several pages: those at or below `through` that
/// `snapshot` shows are settled too. It is stored in the columns `look` and `look_through`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LateScan {
    pub(crate) snapshot: Snapshot,
    pub(crate) through: Seq,
}

/// A page that was read.
#[derive(Debug, Default)]
struct Page {
    through: Seq,
    /// `None` when some of the late rows that it shows come with a later page.
    snapshot: Option<Snapshot>,
    /// In that case, how far this page has scanned.
    late_scan: Option<LateScan>,
    /// Late rows that are not settled.
    late: usize,
    /// Late rows of other destinations. They are not settled singly, but counted when the page is
    /// settled.
    others: Vec<Seq>,
}

/// Pages that are not settled, in order. There are as many as the relay reads ahead.
#[derive(Debug, Default)]
pub(crate) struct Unsettled {
    /// The last settled page.
    settled: Page,
    pages: VecDeque<Page>,
    /// How many pages were settled.
    before: usize,
    /// Late rows that are not settled, with the number of their page.
    late: BTreeMap<Seq, usize>,
}

impl Unsettled {
    pub(crate) fn load(
        cursor: Seq,
        snapshot: Option<Snapshot>,
        late_scan: Option<LateScan>,
    ) -> Self {
        let settled = Page {
            through: cursor,
            snapshot,
            late_scan,
            ..Page::default()
        };
        Self {
            settled,
            ..Self::default()
        }
    }

    /// Records a page. If it is `whole`, every row up to `through` that `snapshot` shows was handed
    /// out. Otherwise only the late rows up to the last of `late` were.
    pub(crate) fn hand_out(
        &mut self,
        through: Seq,
        snapshot: &Snapshot,
        whole: bool,
        late: &[LateRow],
    ) {
        let late_scan = late.last().filter(|_| !whole).map(|row| LateScan {
            snapshot: snapshot.clone(),
            through: row.seq,
        });
        let (ours, others): (Vec<_>, Vec<_>) = late.iter().partition(|row| row.message.is_some());
        let number = self.before + self.pages.len();
        let known = self.late.len();
        self.late.extend(ours.iter().map(|row| (row.seq, number)));
        let page = Page {
            through,
            snapshot: whole.then(|| snapshot.clone()),
            late_scan,
            late: self.late.len() - known,
            others: others.iter().map(|row| row.seq).collect(),
        };
        let last = self.pages.back_mut().unwrap_or(&mut self.settled);
        if !late.is_empty() || last.through < through {
            self.pages.push_back(page);
        } else if page.snapshot.is_some() {
            // Nothing to settle: the last page is known to be complete in a newer snapshot.
            (last.snapshot, last.late_scan) = (page.snapshot, None);
        }
    }

    /// Records that the rows up to `cursor` and the `late` ones are settled.
    pub(crate) fn settle(&mut self, cursor: Seq, late: &[Seq]) {
        for seq in late {
            if let Some(number) = self.late.remove(seq) {
                self.pages[number - self.before].late -= 1;
            }
        }
        let is_settled = |page: &Page| page.through <= cursor && page.late == 0;
        while self.pages.front().is_some_and(is_settled) {
            let mut page = self.pages.pop_front().unwrap_or_default();
            page.snapshot = page.snapshot.or(self.settled.snapshot.take());
            self.settled = page;
            self.before += 1;
        }
    }

    /// Returns the snapshot whose rows at or below the settled cursor are all settled.
    pub(crate) fn snapshot(&self) -> Option<&Snapshot> {
        self.settled.snapshot.as_ref()
    }

    /// Returns how far the late rows of a newer snapshot are settled.
    pub(crate) fn late_scan(&self) -> Option<&LateScan> {
        self.settled.late_scan.as_ref()
    }

    /// Whether a late row was handed out that is not settled.
    pub(crate) fn has_late(&self) -> bool {
        !self.late.is_empty()
    }

    /// Returns the gaps to store with `cursor`: the `open` ones, and unsettled late rows. Those
    /// above the cursor are omitted, because a new session reads them anyway.
    pub(crate) fn gaps(
        &self,
        open: impl Iterator<Item = (Seq, Seq)>,
        cursor: Seq,
    ) -> Vec<(Seq, Seq)> {
        let others = self.pages.iter().flat_map(|page| &page.others);
        let late = self.late.keys().chain(others).map(|&seq| (seq, seq));
        let mut ranges: Vec<_> = open.chain(late).filter(|&(lo, _)| lo <= cursor).collect();
        ranges.sort_unstable();
        let mut whole: Vec<(Seq, Seq)> = Vec::with_capacity(ranges.len());
        for (lo, hi) in ranges {
            match whole.last_mut() {
                Some(last) if lo <= last.1 + 1 => last.1 = last.1.max(hi.min(cursor)),
                _ => whole.push((lo, hi.min(cursor))),
            }
        }
        whole
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(xmax: u64) -> Snapshot {
        format!("{xmax}:{xmax}:").parse().expect("a snapshot")
    }

    fn late(seqs: &[Seq]) -> Vec<LateRow> {
        let row = |&seq| LateRow {
            seq,
            topic: "t".into(),
            message: Some(crate::paging::reading::message(seq)),
        };
        seqs.iter().map(row).collect()
    }

    fn stored(unsettled: &Unsettled) -> Option<String> {
        unsettled.snapshot().map(Snapshot::to_string)
    }

    #[test]
    fn the_store_holds_the_snapshot_of_the_last_page_that_is_settled_whole() {
        let mut unsettled = Unsettled::load(10, None, None);
        unsettled.hand_out(20, &snapshot(1), true, &[]);
        unsettled.hand_out(30, &snapshot(2), true, &late(&[7]));
        unsettled.hand_out(30, &snapshot(3), true, &[]);
        unsettled.settle(19, &[]);
        assert_eq!(stored(&unsettled), None, "half of a page is settled");
        unsettled.settle(30, &[]);
        assert_eq!(
            stored(&unsettled).as_deref(),
            Some("1:1:"),
            "7 is not settled"
        );
        assert_eq!(unsettled.gaps([(3, 4)].into_iter(), 30), [(3, 4), (7, 7)]);
        unsettled.settle(30, &[7]);
        assert_eq!(stored(&unsettled).as_deref(), Some("3:3:"));
        assert_eq!(unsettled.gaps([(3, 4)].into_iter(), 30), [(3, 4)]);
    }

    #[test]
    fn late_rows_that_fill_several_pages_keep_the_older_snapshot_until_the_last_of_them() {
        let mut unsettled = Unsettled::load(10, Some(snapshot(1)), None);
        unsettled.hand_out(10, &snapshot(2), false, &late(&[2, 3]));
        unsettled.hand_out(12, &snapshot(2), true, &late(&[4]));
        unsettled.settle(10, &[2, 3]);
        assert_eq!(stored(&unsettled).as_deref(), Some("1:1:"));
        unsettled.settle(12, &[4]);
        assert_eq!(stored(&unsettled).as_deref(), Some("2:2:"));
    }

    #[test]
    fn a_late_row_that_is_not_ours_stays_a_gap_until_its_page_is_settled() {
        let mut unsettled = Unsettled::load(10, None, None);
        let mut rows = late(&[7]);
        rows[0].message = None;
        unsettled.hand_out(20, &snapshot(1), true, &rows);
        unsettled.settle(10, &[]);
        assert_eq!(unsettled.gaps([].into_iter(), 10), [(7, 7)]);
        unsettled.settle(20, &[]);
        assert!(unsettled.gaps([].into_iter(), 20).is_empty());
    }

    #[test]
    fn only_gaps_up_to_the_cursor_are_stored() {
        let unsettled = Unsettled::load(0, None, None);
        let open = [(5, 20), (30, 30)];
        assert_eq!(unsettled.gaps(open.into_iter(), 10), [(5, 10)]);
    }
}
