//! The sequencer's arithmetic: which numbers have no seq yet, and which runs a batch adds.

use outbox_core::Seq;
use serde::{Deserialize, Serialize};

use crate::schema::runs::BLOCK;

/// The first and last number of a range that had no committed row when a higher number did, and
/// that higher row's creation time in microseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Gap(pub i64, pub i64, pub i64);

/// First seq, last seq and first number of rows that are consecutive in both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Run(pub Seq, pub Seq, pub i64);

/// The numbers without a seq: those in `gaps`, which are sorted and disjoint, and all above `high`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unsequenced {
    pub high: i64,
    pub gaps: Vec<Gap>,
}

impl Unsequenced {
    /// Removes rows, given in ascending order as number and creation time. The numbers that they
    /// skip become gaps.
    pub(crate) fn take(&mut self, rows: &[(i64, i64)]) {
        let (late, new) = rows.split_at(rows.partition_point(|(n, _)| *n <= self.high));
        self.gaps = subtract(&self.gaps, late.iter().map(|&(n, _)| (n, n)));
        for &(n, created) in new {
            if n > self.high + 1 {
                self.gaps.push(Gap(self.high + 1, n - 1, created));
            }
            self.high = n;
        }
    }

    /// Returns those of the numbers that are at least `n`.
    pub(crate) fn starting_at(&self, n: i64) -> Self {
        Self {
            high: self.high.max(n - 1),
            gaps: subtract(&self.gaps, [(0, n - 1)]),
        }
    }

    /// Returns whether a complete scan of `scanned`, which found `rows`, proves that none of these
    /// numbers had a row.
    pub(crate) fn has_no_row(&self, scanned: &Self, rows: &[(i64, i64)]) -> bool {
        let mut empty = scanned.clone();
        empty.take(rows);
        let uncertain = subtract(&self.gaps, empty.gaps.iter().map(|gap| (gap.0, gap.1)));
        self.high >= empty.high && uncertain.iter().all(|gap| gap.0 > empty.high)
    }
}

/// Returns `gaps` without the inclusive `ranges`, which are sorted by their start.
pub(crate) fn subtract(gaps: &[Gap], ranges: impl IntoIterator<Item = (i64, i64)>) -> Vec<Gap> {
    let (mut rest, mut ranges) = (Vec::new(), ranges.into_iter().peekable());
    for &Gap(mut first, last, since) in gaps {
        while let Some(&(from, to)) = ranges.peek().filter(|(from, _)| *from <= last) {
            if from > first {
                rest.push(Gap(first, from - 1, since));
            }
            first = first.max(to + 1);
            if to > last {
                // It may reach into the next gap.
                break;
            }
            ranges.next();
        }
        if first <= last {
            rest.push(Gap(first, last, since));
        }
    }
    rest
}

/// Gives the seqs after `last_seq` to ascending numbers.
pub(crate) fn runs(last_seq: Seq, numbers: impl IntoIterator<Item = i64>) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (seq, n) in (last_seq + 1..).zip(numbers) {
        match runs.last_mut() {
            Some(run) if seq % BLOCK != 0 && n - run.2 == seq - run.0 => run.1 = seq,
            _ => runs.push(Run(seq, seq, n)),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The numbers from 1 to 7 whose bit is set.
    fn numbers(bits: u8) -> Vec<i64> {
        (1..=7).filter(|n| bits >> (n - 1) & 1 == 1).collect()
    }

    fn in_gaps(gaps: &[Gap]) -> Vec<i64> {
        gaps.iter().flat_map(|gap| gap.0..=gap.1).collect()
    }

    #[test]
    fn every_number_is_taken_or_unsequenced_whatever_commits_first() {
        for (first, second) in (0..128).flat_map(|a| (0..128).map(move |b| (a, b & !a))) {
            let (mut state, mut taken) = (Unsequenced::default(), BTreeSet::new());
            for batch in [numbers(first), numbers(second)] {
                state.take(&batch.iter().map(|&n| (n, 0)).collect::<Vec<_>>());
                taken.extend(batch);
                let expected: Vec<_> = (1..=state.high).filter(|n| !taken.contains(n)).collect();
                assert_eq!(in_gaps(&state.gaps), expected);
                assert_eq!(state.high, taken.last().copied().unwrap_or(0));
            }
        }
    }

    #[test]
    fn a_scan_proves_only_what_it_covered_and_found_empty() {
        let rows = |bits| Vec::from_iter(numbers(bits).into_iter().map(|n| (n, 0)));
        let without = |bits| {
            let mut state = Unsequenced::default();
            state.take(&rows(bits));
            state
        };
        for (before, found) in (0..16).flat_map(|a| (0..16).map(move |b| (a, b & !a))) {
            for taken in 0..32 {
                let proved = without(taken).has_no_row(&without(before), &rows(found));
                assert_eq!(proved, (before | found) & !taken == 0);
            }
        }
    }

    #[test]
    fn ranges_may_overlap_and_span_gaps() {
        let gaps = [Gap(1, 4, 0), Gap(7, 9, 0), Gap(12, 15, 0)];
        let rest = subtract(&gaps, [(0, 1), (3, 12), (4, 5), (14, 14)]);
        assert_eq!(in_gaps(&rest), [2, 13, 15]);
    }

    #[test]
    fn runs_end_at_holes_and_at_blocks() {
        let expected = [Run(62, 63, 5), Run(64, 65, 7), Run(66, 66, 10)];
        assert_eq!(runs(61, [5, 6, 7, 8, 10]), expected);
    }
}
