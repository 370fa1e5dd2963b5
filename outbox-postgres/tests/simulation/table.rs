//! The message table as the reader sees it. It models the statements of `read::page` and the
//! decoding of their results.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use outbox_core::{PageLimit, Pending, Seq, StoreError};

use super::faults::Fault;
use super::guarantees::Guarantees;
use super::random::Random;
use super::server::{Row, Server, Visible};
use super::writers::Writers;
use crate::paging::reading::{
    self, LateQuery, LateResult, LateRow, MessageTable, RangeQuery, RangeResult,
};
use crate::paging::snapshot::Snapshot;

/// Largest payload of the simulation.
const PAYLOAD_MAX: usize = 1_024;

static PAYLOAD: [u8; PAYLOAD_MAX] = [0; PAYLOAD_MAX];

/// What reading cost.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub(super) range_reads: u64,
    pub(super) late_reads: u64,
    /// The rows that the statements for late rows have scanned.
    pub(super) read_again: u64,
}

/// The server, its writers, and the clock.
#[derive(Debug)]
pub(super) struct World {
    pub(super) random: Random,
    pub(super) server: Server,
    pub(super) writers: Writers,
    pub(super) guarantees: Guarantees,
    pub(super) now: Duration,
    pub(super) steps: u64,
    /// The most steps that writers take between two statements of the reader.
    pub(super) others: usize,
    /// The destination's routes change at each multiple of this seq.
    pub(super) routes: Seq,
    /// How often the store was restored elsewhere.
    pub(super) copies: u64,
    pub(super) cost: Cost,
    pub(super) fault: Option<Fault>,
    /// What the last page saw, for faults.
    pub(super) last_seen: Option<Visible>,
    template: Pending,
}

impl World {
    pub(super) fn new(mut random: Random, fault: Option<Fault>) -> Self {
        // Also start near a 32-bit wraparound, because the lock table shows only the low 32 bits.
        let first_xid = random.pick(&[3, 700, (1 << 32) - 500, (7 << 32) + 5]);
        Self {
            server: Server::new(first_xid, fault),
            writers: Writers::new(&mut random, fault),
            guarantees: Guarantees::default(),
            now: Duration::ZERO,
            steps: 0,
            others: 1,
            routes: random.pick(&[Seq::MAX, Seq::MAX, 700]),
            copies: 0,
            cost: Cost::default(),
            fault,
            last_seen: None,
            template: reading::message(0),
            random,
        }
    }

    /// Lets the writers take some steps before the reader continues.
    pub(super) fn others_run(&mut self) {
        // Occasionally the reader stalls for ten times as long.
        let most = if self.random.one_in(10) {
            10 * self.others
        } else {
            self.others
        };
        for _ in 0..self.random.below(most + 1) {
            self.now += self.writers.step(&mut self.server, &mut self.random);
            self.steps += 1;
        }
        if self.random.one_in(2) {
            self.server.flushed = self.server.commits();
        }
    }

    pub(super) fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    /// Returns the last seq that has the same routes as `seq`.
    pub(super) fn same_until(&self, seq: Seq) -> Seq {
        match self.routes {
            Seq::MAX => Seq::MAX,
            every => (seq - 1) / every * every + every,
        }
    }

    fn message(&self, seq: Seq, row: &Row) -> Option<Pending> {
        row.ours.then(|| Pending {
            seq,
            payload: Bytes::from_static(&PAYLOAD[..row.bytes.into()]),
            ..self.template.clone()
        })
    }

    pub(super) fn late_row(&self, seq: Seq, row: &Row) -> LateRow {
        LateRow {
            seq,
            topic: self.template.topic.clone(),
            message: self.message(seq, row),
        }
    }

    /// `None` when the arm of the statement was cut.
    fn look_up(&self, seqs: &[Seq], limit: PageLimit) -> Option<Vec<LateRow>> {
        let seqs = match self.has(Fault::FewAreLookedUp) {
            true => &seqs[..seqs.len().min(16)],
            false => seqs,
        };
        let rows = seqs.iter().map(|&seq| (seq, self.server.row(seq)));
        let rows: Vec<_> = rows.filter(|(_, row)| row.commit > 0).collect();
        let lengths = rows.iter().map(|&(seq, row)| (seq, row.bytes.into()));
        let is_cut = cut(limit, seqs.len() as Seq, lengths).is_some();
        (!is_cut).then(|| {
            rows.iter()
                .map(|(seq, row)| self.late_row(*seq, row))
                .collect()
        })
    }
}

impl MessageTable for World {
    async fn read_range(&mut self, wanted: &RangeQuery<'_>) -> Result<RangeResult, StoreError> {
        self.others_run();
        self.cost.range_reads += 1;
        let mut looked_up = self.look_up(wanted.look_up, wanted.limit);
        if self.has(Fault::TwoSnapshots) {
            self.others_run();
        } else if wanted.look_up.is_empty() {
            looked_up = Some(Vec::new());
        }
        let seen = self.server.snapshot();
        let lengths = self.server.rows(wanted.after + 1, wanted.bound).map(length);
        let cut = cut(wanted.limit, wanted.bound - wanted.after, lengths);
        let mut found = RangeResult {
            snapshot: snapshot(&seen),
            insert_lsn: self.server.commits().into(),
            flush_lsn: self.server.flushed.into(),
            looked_up,
            messages: Vec::new(),
            missing: Vec::new(),
            last: wanted.after,
            cut: cut.is_some(),
            foreign: Default::default(),
        };
        for (seq, row) in self
            .server
            .rows(wanted.after + 1, cut.unwrap_or(wanted.bound))
        {
            if seq > found.last + 1 {
                found.missing.push((found.last + 1, seq - 1));
            }
            found.last = seq;
            found.messages.extend(self.message(seq, row));
        }
        self.last_seen = Some(seen);
        Ok(found)
    }

    async fn late(&mut self, wanted: &LateQuery<'_>) -> Result<LateResult, StoreError> {
        self.others_run();
        self.cost.late_reads += 1;
        let hi = wanted.hi.min(self.same_until(wanted.lo));
        let since = wanted.since.map(|since| Visible::read(&since.to_string()));
        let until = Visible::read(&wanted.until.to_string());
        let read = Cell::new(0);
        let is_new = |&(_, row): &(Seq, &Row)| {
            read.set(read.get() + 1);
            since.as_ref().is_none_or(|since| {
                (!since.shows(row.xid) || self.has(Fault::SinceIgnored))
                    && (until.shows(row.xid) || self.has(Fault::UntilIgnored))
            })
        };
        let rows = || self.server.rows(wanted.lo, hi).filter(is_new);
        let cut = cut(wanted.limit, hi - wanted.lo + 1, rows().map(length));
        let rows_read = read.take();
        let within = rows().take_while(|(seq, _)| cut.is_none_or(|cut| *seq <= cut));
        let found = LateResult {
            rows: within.map(|(seq, row)| self.late_row(seq, row)).collect(),
            cut: match self.has(Fault::RestOfLateRowsSkipped) {
                true => None,
                false => cut.or((hi < wanted.hi).then_some(hi)),
            },
        };
        self.cost.read_again += rows_read.max(read.get());
        Ok(found)
    }
}

fn snapshot(seen: &Visible) -> Snapshot {
    seen.text().parse().expect("a snapshot")
}

fn length((seq, row): (Seq, &Row)) -> (Seq, usize) {
    (seq, if row.ours { row.bytes.into() } else { 0 })
}

/// Where the limit cuts rows of these lengths: as the statement's `cut_…` computes it. The first
/// row with a payload is always within.
fn cut(limit: PageLimit, rows_max: Seq, rows: impl Iterator<Item = (Seq, usize)>) -> Option<Seq> {
    let rows_max = rows_max as usize;
    if rows_max <= limit.rows && rows_max * PAYLOAD_MAX <= limit.bytes {
        return None;
    }
    let (mut count, mut total, mut last) = (0, 0, None);
    for (seq, bytes) in rows.take(limit.rows) {
        count += 1;
        total += bytes;
        if total > limit.bytes && total != bytes {
            return last;
        }
        last = Some(seq);
    }
    last.filter(|_| count == limit.rows || total > limit.bytes)
}
