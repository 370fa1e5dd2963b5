//! Counts the first rows of a range, and estimates the others at a bounded cost.
//!
//! Seqs say little about the number of rows between them: maintenance moves the sequence on by up
//! to a million, and failures come in bursts. So the unread rest is split into pieces. A small probe
//! of each finds its first and last row, which cuts off empty ends, and measures its density. The
//! widest pieces can hide the largest error, so they are split again.

use super::{Census, Part, Probe, Span};
use crate::health::Count;
use crate::message::StoreError;

/// The rows that are read of each piece.
const PIECE_ROWS: i64 = 32;

/// The pieces that one round makes of a range, if it has read 10,000 rows first.
const PIECES: i64 = 8;

/// Rounds that split every piece at least in two.
const FULL_ROUNDS: u32 = 3;

/// The other rounds split only a piece that is a quarter of what is left.
const ROUNDS: u32 = 8;

/// The sum of some probes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Estimate {
    pub found: Count,
    pub later: Count,
    /// Both together.
    pub all: Count,
    pub oldest_seconds: Option<f64>,
}

impl Estimate {
    /// Returns what the probe has read.
    pub fn read(probe: &Probe) -> Self {
        Self {
            oldest_seconds: probe.oldest_seconds.map(|age| age.max(0.0)),
            ..Self::scaled(probe, 1.0, true)
        }
    }

    /// Returns what the probe has read, and as much for each position that it has not.
    pub fn extended(probe: &Probe) -> Self {
        Self::read(probe).and(Self::rest(probe))
    }

    fn rest(probe: &Probe) -> Self {
        let read = (probe.through - probe.first + 1).max(1);
        Self::scaled(probe, left(probe) as f64 / read as f64, left(probe) == 0)
    }

    fn scaled(probe: &Probe, factor: f64, is_exact: bool) -> Self {
        let count = |rows: i64| Count::new((rows as f64 * factor).round() as u64, is_exact);
        Self {
            found: count(probe.found),
            later: count(probe.later),
            all: count(probe.found + probe.later),
            oldest_seconds: None,
        }
    }

    pub fn and(self, other: Self) -> Self {
        let ages = self.oldest_seconds.into_iter().chain(other.oldest_seconds);
        Self {
            found: self.found + other.found,
            later: self.later + other.later,
            all: self.all + other.all,
            oldest_seconds: ages.reduce(f64::max),
        }
    }
}

/// Returns the positions from the probe's last row to its span's.
fn left(probe: &Probe) -> i64 {
    (probe.last - probe.through).max(0)
}

/// Returns the estimate of each span. It is exact for one that has at most `rows` rows.
pub(super) async fn estimate(
    census: &mut dyn Census,
    part: Part,
    spans: &[Span<'_>],
    rows: i64,
) -> Result<Vec<Estimate>, StoreError> {
    let mut sums = vec![Estimate::default(); spans.len()];
    // For each span, the probes that have left rows unread.
    let mut open = vec![Vec::new(); spans.len()];
    let mut asked: Vec<_> = spans.iter().copied().enumerate().collect();
    let is_full = rows >= super::ROWS;
    for round in 0..=ROUNDS {
        if asked.is_empty() {
            break;
        }
        let (of, pieces): (Vec<_>, Vec<_>) = std::mem::take(&mut asked).into_iter().unzip();
        let rows = if round == 0 { rows } else { PIECE_ROWS };
        for (at, probe) in of.into_iter().zip(census.probe(part, &pieces, rows).await?) {
            sums[at] = sums[at].and(Estimate::read(&probe));
            open[at].extend((left(&probe) > 0).then_some(probe));
        }
        let (pieces, fewest) = match round {
            ..FULL_ROUNDS if is_full => (PIECES, 2),
            ..FULL_ROUNDS => (2, 2),
            ..ROUNDS if is_full => (PIECES, 0),
            _ => break,
        };
        for (at, open) in open.iter_mut().enumerate() {
            let width: i128 = open.iter().map(|probe| i128::from(left(probe))).sum();
            open.retain(|probe| {
                let share = i128::from(left(probe)) * i128::from(pieces) / width;
                let parts = (share as i64).max(fewest);
                if parts >= 2 {
                    asked.extend(split(spans[at], probe, parts).map(|piece| (at, piece)));
                }
                parts < 2
            });
        }
    }
    for (sum, open) in sums.iter_mut().zip(&open) {
        *sum = open.iter().map(Estimate::rest).fold(*sum, Estimate::and);
    }
    Ok(sums)
}

/// Splits what `probe` has left unread into at most `parts` spans.
fn split<'a>(
    span: Span<'a>,
    probe: &Probe,
    parts: i64,
) -> impl Iterator<Item = Span<'a>> + use<'a> {
    let (after, width) = (probe.through, i128::from(left(probe)));
    let end = move |part: i64| after + (width * i128::from(part) / i128::from(parts)) as i64;
    let all = (0..parts).map(move |part| Span {
        from: end(part) + 1,
        to: end(part + 1),
        ..span
    });
    all.filter(|piece| piece.from <= piece.to)
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::message::Seq;

    struct Table {
        seqs: Vec<Seq>,
        rows_read: usize,
    }

    #[async_trait::async_trait]
    impl Census for Table {
        async fn probe(
            &mut self,
            _: Part,
            spans: &[Span<'_>],
            rows: i64,
        ) -> Result<Vec<Probe>, StoreError> {
            let probe = |span: &Span<'_>| {
                let from = self.seqs.partition_point(|seq| *seq < span.from);
                let all = &self.seqs[from..self.seqs.partition_point(|seq| *seq <= span.to)];
                let read = &all[..all.len().min(rows as usize)];
                self.rows_read += read.len();
                Probe {
                    rows: read.len() as i64,
                    found: read.len() as i64,
                    first: read.first().copied().unwrap_or(0),
                    through: read.last().copied().unwrap_or(0),
                    last: all.last().copied().unwrap_or(0),
                    ..Probe::default()
                }
            };
            Ok(spans.iter().map(probe).collect())
        }
    }

    /// Returns the estimate of `seqs`, and the rows that were read for it.
    fn estimated(seqs: impl Iterator<Item = Seq>) -> (Count, usize) {
        let mut table = Table {
            seqs: seqs.collect(),
            rows_read: 0,
        };
        let outline = super::super::Outline::default();
        let spans = [super::super::whole(&outline, "")];
        let mut future = Box::pin(estimate(&mut table, Part::Records, &spans, 10_000));
        let polled = future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        drop(future);
        let Poll::Ready(Ok(sums)) = polled else {
            panic!("the table neither waits nor fails");
        };
        (sums[0].found, table.rows_read)
    }

    #[test]
    fn rows_up_to_the_bound_are_counted() {
        assert_eq!(estimated(0..0).0, Count::new(0, true));
        let spread = (1..=10_000).map(|n| n * 1_000_003);
        assert_eq!(estimated(spread).0, Count::new(10_000, true));
    }

    #[test]
    fn jumps_and_bursts_do_not_inflate_an_estimate() {
        let days = (0..20).flat_map(|day| day * 1_000_000 + 1..=day * 1_000_000 + 20_000);
        let sporadic = (1..=100).map(|n| n * 900_000);
        let cases: [Vec<Seq>; 6] = [
            (1..=1_000_000).collect(),
            (1..=11_700).chain(1_000_001..=1_000_300).collect(),
            (1..=300).chain(1_000_001..=1_050_000).collect(),
            (1..=50_000).chain(1 << 60..(1 << 60) + 50_000).collect(),
            (1..=15_000).chain(sporadic).collect(),
            days.collect(),
        ];
        for seqs in cases {
            let truth = seqs.len() as u64;
            let (count, rows_read) = estimated(seqs.into_iter());
            assert!(
                count.value.abs_diff(truth) <= truth / 20,
                "{count} for {truth}"
            );
            assert!(count.value == truth || !count.is_exact, "{truth}");
            assert!(rows_read <= 14_000, "{rows_read} rows for {truth}");
        }
    }
}
