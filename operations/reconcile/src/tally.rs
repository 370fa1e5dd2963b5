//! Classifies and counts the results of the join.

use std::io;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use outbox_core::Fate;

use crate::compare::{Findings, Seen};
use crate::limits::{EXAMPLES, MARGIN, SLICES, TOPICS};
use crate::outcome::{Missing, Unseen};
use crate::report::{Example, Finding, LedgerReport, Slice, TopicReport};
use crate::row::{CommittedRow, Lack, LackingRow, RecheckRow, UnmatchedRow};
use crate::side::Side;
use crate::sorter::Sorter;
use crate::unmatched::UnmatchedIds;

/// The thresholds for classifying a message. All times are microseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub since: i64,
    pub until: i64,
    /// The outbox has nothing from before `since`.
    pub is_shortened: bool,
    /// What takes longer is late.
    pub late: i64,
}

/// All counts.
pub(crate) struct Tally {
    pub rules: Rules,
    pub sides: Vec<Side>,
    pub slices: Vec<Slice>,
    pub topics: Vec<Arc<str>>,
    /// What is missing or undecided, once for each ledger.
    lacking: Sorter<LackingRow>,
    /// Absent messages that need a lookup in their ledger.
    pub rechecks: Sorter<RecheckRow>,
    /// What ledgers have and the outbox was not seen to have.
    pub unmatched_ids: UnmatchedIds,
    /// The broker lacks the message that is being joined.
    is_gone: bool,
    /// Its recheck at the broker, which waits for what the consumers have.
    gone: Option<RecheckRow>,
}

impl Tally {
    pub fn new(rules: Rules, unmatched_ids: UnmatchedIds) -> Self {
        Self {
            rules,
            sides: Vec::new(),
            slices: vec![Slice::default(); SLICES],
            topics: Vec::new(),
            lacking: Sorter::new(),
            rechecks: Sorter::new(),
            unmatched_ids,
            is_gone: false,
            gone: None,
        }
    }

    /// The part of the window in which a message was created.
    pub fn slice(&mut self, created_at: i64) -> &mut Slice {
        let Rules { since, until, .. } = self.rules;
        let part =
            i128::from(created_at - since) * SLICES as i128 / i128::from((until - since).max(1));
        let part = usize::try_from(part).unwrap_or_default();
        &mut self.slices[part.min(SLICES - 1)]
    }

    fn note(&mut self, ledger: usize, finding: Finding, message: &CommittedRow) {
        let topic = self.topics.get(message.topic as usize);
        let example = Example {
            finding,
            id: message.id,
            seq: Some(message.seq),
            topic: topic.map(|topic| topic.to_string()),
            at: DateTime::from_timestamp_micros(message.created_at),
        };
        self.sides[ledger].report.example(example);
    }

    pub fn missing(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()> {
        let side = &mut self.sides[ledger];
        side.report.missing += 1;
        *side.missing.entry(message.topic).or_default() += 1;
        self.note(ledger, Finding::Missing, message);
        self.lacks(ledger, message, Lack::Missing)
    }

    /// Counts a message that the ledger has not reached, although it is overdue.
    pub fn backlog(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()> {
        self.sides[ledger].absent.backlog += 1;
        self.undecided(ledger, message)
    }

    /// Counts a message that may precede the consumer's start.
    pub fn before_first(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()> {
        let absent = &mut self.sides[ledger].absent;
        absent.before_first += 1;
        absent.before_first_until = absent.before_first_until.max(message.created_at);
        self.undecided(ledger, message)
    }

    /// Counts a message that the ledger may have pruned.
    pub fn unexplained(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()> {
        let oldest = &mut self.sides[ledger].absent.unexplained;
        if oldest.is_none_or(|oldest| message.seq < oldest.seq) {
            *oldest = Some(*message);
        }
        self.undecided(ledger, message)
    }

    pub fn pruned(&mut self, ledger: usize, is_applied: bool) {
        let absent = &mut self.sides[ledger].absent;
        absent.pruned += 1;
        absent.pruned_but_applied += u64::from(is_applied);
    }

    fn undecided(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()> {
        let side = &mut self.sides[ledger];
        side.report.unknown += 1;
        let lack = if side.is_added() {
            Lack::Noted
        } else {
            Lack::Undecided
        };
        self.lacks(ledger, message, lack)
    }

    fn lacks(&mut self, ledger: usize, message: &CommittedRow, lack: Lack) -> io::Result<()> {
        self.lacking.push(LackingRow {
            seq: message.seq,
            lack,
            ledger: ledger as u32,
            id: message.id,
            created_at: message.created_at,
        })
    }

    /// Returns the missing and undecided messages, and adds the missing ones to the slices.
    pub fn take_missing(&mut self, mut unseen: Unseen) -> io::Result<Missing> {
        let rows = std::mem::replace(&mut self.lacking, Sorter::new()).sorted()?;
        let (mut all, mut count, mut undecided, mut last) = (rows.clone(), 0, 0, None);
        while let Some(row) = all.next()? {
            match row.lack {
                _ if last.replace(row.seq) == Some(row.seq) => {}
                Lack::Missing => {
                    count += 1;
                    self.slice(row.created_at).missing += 1;
                }
                Lack::Undecided => undecided += 1,
                Lack::Noted => unseen.noted += 1,
            }
        }
        Ok(Missing {
            rows,
            last: None,
            count,
            undecided,
            includes_undecided: false,
            unseen,
        })
    }

    /// Counts a ledger's message that the outbox never had.
    pub fn unexpected(&mut self, unmatched: &UnmatchedRow) {
        let report = &mut self.sides[unmatched.ledger as usize].report;
        report.unexpected += 1;
        report.example(Example {
            finding: Finding::Unexpected,
            id: unmatched.id,
            seq: None,
            topic: None,
            at: unmatched
                .arrived_at
                .and_then(DateTime::from_timestamp_micros),
        });
    }

    /// Returns the finished reports of all ledgers.
    pub fn reports(&mut self) -> Vec<LedgerReport> {
        let topics = &self.topics;
        let whole = |side: Side| {
            let mut report = side.report;
            let missing = side.missing.into_iter();
            let named = missing.map(|(topic, missing)| TopicReport {
                topic: topics[topic as usize].to_string(),
                missing,
            });
            report.topics = named.collect();
            report.topics.sort_by_key(|t| std::cmp::Reverse(t.missing));
            report.topics.truncate(TOPICS);
            report
                .examples
                .sort_by_key(|example| (example.finding, example.at, example.seq));
            report
        };
        self.sides.drain(..).map(whole).collect()
    }
}

impl LedgerReport {
    fn example(&mut self, example: Example) {
        let same = self
            .examples
            .iter()
            .filter(|e| e.finding == example.finding);
        if same.count() < EXAMPLES {
            self.examples.push(example);
        }
    }
}

impl Findings for Tally {
    fn arrived(&mut self, ledger: usize, message: &CommittedRow, seen: &Seen) -> io::Result<()> {
        // An inbox records an erased message like one whose dead letter was forgotten.
        let is_erased = message.fate == Fate::Discarded && seen.dead && seen.arrived_at.is_none();
        let (side, is_compared) = (&mut self.sides[ledger], message.fate != Fate::Elsewhere);
        if is_erased && side.allows_lookups {
            return Ok(());
        }
        side.arrivals.add(message, seen.arrived_at, is_compared);
        if !is_compared {
            return Ok(());
        }
        if let Some(gone) = self.gone.as_mut().filter(|_| side.is_added()) {
            gone.is_applied = true;
        }
        let lag = seen.arrived_at.map_or(0, |at| at - message.created_at);
        // An id that arrived much earlier was used before, and says nothing about clocks.
        if lag > -MARGIN.num_milliseconds() * 1_000 {
            let side = &mut self.sides[ledger];
            side.clock_skew = side.clock_skew.max(-lag);
        }
        let lag = lag.max(0);
        let slice = self.slice(message.created_at);
        slice.lag_seconds = slice.lag_seconds.max(lag as f64 / 1e6);
        let is_late = lag > self.rules.late;
        let report = &mut self.sides[ledger].report;
        if seen.dead {
            report.dead += 1;
            self.note(ledger, Finding::Dead, message);
            return Ok(());
        }
        report.arrived += 1;
        report.late += u64::from(is_late);
        report.duplicated += seen.times - 1;
        if is_late {
            self.note(ledger, Finding::Late, message);
        }
        if seen.times > 1 {
            self.note(ledger, Finding::Duplicated, message);
        }
        Ok(())
    }

    fn absent(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()> {
        let mut recheck = RecheckRow::new(ledger, *message);
        let side = &mut self.sides[ledger];
        let change = side.change.as_ref();
        if change.is_some_and(|change| message.seq <= change.elsewhere_through) {
            side.absent.elsewhere += u64::from(message.is_sent());
            return Ok(());
        }
        let may_be_there = message.fate != Fate::Elsewhere && side.has_skipped(message.id);
        if may_be_there || message.is_sent() && side.expectation.is_some() {
            recheck.is_gone = self.is_gone;
            return self.rechecks.push(recheck);
        }
        let is_under_way = message.fate == Fate::SentLately && !side.at_once;
        side.report.under_way += u64::from(is_under_way);
        if is_under_way || !message.is_sent() {
            return Ok(());
        }
        self.is_gone |= side.at_once;
        let held = side
            .held_since
            .get(message.topic as usize)
            .copied()
            .flatten();
        match held.is_some_and(|held| message.created_at < held) {
            true if side.allows_lookups => self
                .gone
                .replace(recheck)
                .map_or(Ok(()), |other| self.rechecks.push(other)),
            true => self.unexplained(ledger, message),
            false => self.missing(ledger, message),
        }
    }

    fn finished(&mut self) -> io::Result<()> {
        self.is_gone = false;
        self.gone
            .take()
            .map_or(Ok(()), |row| self.rechecks.push(row))
    }

    /// Within the window it may be a message that was committed late, or created long before it
    /// arrived, so the outbox is read again.
    fn unmatched(&mut self, ledger: usize, seen: &Seen) -> io::Result<()> {
        // An inbox keeps the id of an erased or forgotten letter without a time, and may keep it
        // longer than the outbox keeps the message.
        if self.sides[ledger].allows_lookups && seen.dead && seen.arrived_at.is_none() {
            return Ok(());
        }
        let mut within = self.rules.since..self.rules.until;
        // It may have been on its way when the oldest retained message was created.
        if self.rules.is_shortened && self.sides[ledger].allows_lookups {
            within.start = within.start.saturating_add(self.rules.late);
        }
        if seen.arrived_at.is_some_and(|at| !within.contains(&at)) {
            return Ok(());
        }
        let unmatched = UnmatchedRow {
            id: seen.id,
            ledger: ledger as u32,
            arrived_at: seen.arrived_at,
        };
        self.unmatched_ids.push(unmatched)
    }
}

/// Converts a time to microseconds since 1970.
pub(crate) fn micros(time: DateTime<Utc>) -> i64 {
    time.timestamp_micros()
}
