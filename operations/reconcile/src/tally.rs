//! Classifies and counts the results of the join.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_core::{BrokerChange, Fate};
use uuid::Uuid;

use crate::compare::{Findings, Seen};
use crate::limits::{EXAMPLES, MARGIN, SLICES, TOPICS};
use crate::outcome::{Missing, Unseen};
use crate::report::{Example, Finding, LedgerReport, Slice, TopicReport};
use crate::row::{CommittedRow, LackingRow, RecheckRow, UnmatchedRow};
use crate::sorter::Sorter;
use crate::start::Start;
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

/// What is known of a ledger beside its messages.
#[derive(Default)]
pub(crate) struct Side {
    /// It has a message as soon as the outbox shows it as sent. Other ledgers may lag.
    pub at_once: bool,
    /// For each topic: messages created before this time may have been pruned.
    pub held_since: Vec<Option<i64>>,
    pub report: LedgerReport,
    /// Missing messages by topic.
    pub missing: BTreeMap<u32, u64>,
    /// It stays open for lookups of single messages.
    pub allows_lookups: bool,
    /// An absent message may wait in its queue.
    pub has_queue: bool,
    /// The absent messages that expired in that queue.
    pub expired: u64,
    /// The ids that were not read.
    pub skipped: Vec<RangeInclusive<Uuid>>,
    /// The absent messages that it is shown to have pruned.
    pub pruned: u64,
    /// The most by which a message seemed to arrive before it was created, in microseconds.
    pub clock_skew: i64,
    /// Its oldest undecided message.
    pub undecided: Option<CommittedRow>,
    pub start: Start,
    /// Why messages can be undecided.
    pub notes: Vec<String>,
    /// When it became the destination's broker.
    pub change: Option<BrokerChange>,
    /// The absent messages that went to an earlier broker.
    pub elsewhere: u64,
}

impl Side {
    pub fn has_skipped(&self, id: Uuid) -> bool {
        self.skipped.iter().any(|range| range.contains(&id))
    }

    /// Returns the notes about its absent messages.
    pub fn notes(&self) -> Vec<String> {
        let (name, mut notes) = (&self.report.name, Vec::new());
        if let Some(oldest) = &self.undecided {
            let (count, id, seq) = (self.report.unknown, oldest.id, oldest.seq);
            match self.start.skipped() {
                Some((skipped, after)) => notes.push(format!(
                    "{skipped} message(s) precede the first one that {name} has. It started after \
                     them, or its inbox was emptied. --since {} leaves them out, and --resend \
                     --undecided makes it apply them",
                    after.to_rfc3339_opts(SecondsFormat::Millis, true)
                )),
                None => notes.clone_from(&self.notes),
            }
            notes.push(format!(
                "{count} message(s) are undecided in {name}; the oldest is {id} (seq {seq})"
            ));
        }
        if self.pruned > 0 {
            let count = self.pruned;
            notes.push(format!(
                "{name} has pruned {count} message(s) of this range, so they were not seen"
            ));
        }
        if self.expired > 0 {
            let count = self.expired;
            notes.push(format!(
                "{count} message(s) expired before {name} applied them, and are not missing"
            ));
        }
        notes.extend(self.change_note());
        notes
    }

    fn change_note(&self) -> Option<String> {
        let BrokerChange { from, at, .. } = self.change.as_ref()?;
        let (name, at) = (
            &self.report.name,
            at.to_rfc3339_opts(SecondsFormat::Millis, true),
        );
        let effect = match (self.elsewhere, self.report.missing + self.report.unknown) {
            (0, 0) => return None,
            (0, _) => {
                format!("Absent messages may have gone there, and --since {at} leaves them out")
            }
            (count, _) => format!(
                "{count} earlier message(s) were not sent to {name}, and are not missing in it. \
                 --inbox URL checks that consumers applied them"
            ),
        };
        Some(format!(
            "the destination's broker was {from} until {at}. {effect}"
        ))
    }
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

    /// Returns whether the ledger should have an absent message by now. Counts one that is under way.
    pub fn is_overdue(&mut self, ledger: usize, message: &CommittedRow) -> bool {
        let side = &mut self.sides[ledger];
        let is_under_way = message.fate == Fate::SentLately && !side.at_once;
        side.report.under_way += u64::from(is_under_way);
        !is_under_way && matches!(message.fate, Fate::Sent | Fate::SentLately)
    }

    pub fn missing(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()> {
        let side = &mut self.sides[ledger];
        side.report.missing += 1;
        *side.missing.entry(message.topic).or_default() += 1;
        self.note(ledger, Finding::Missing, message);
        self.lacks(message, false)
    }

    pub fn undecided(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()> {
        let side = &mut self.sides[ledger];
        side.report.unknown += 1;
        if side.undecided.is_none_or(|oldest| message.seq < oldest.seq) {
            side.undecided = Some(*message);
        }
        self.lacks(message, true)
    }

    fn lacks(&mut self, message: &CommittedRow, is_undecided: bool) -> io::Result<()> {
        self.lacking.push(LackingRow {
            seq: message.seq,
            is_undecided,
            created_at: message.created_at,
        })
    }

    /// Returns each missing or undecided message once, and adds the missing ones to the slices.
    pub fn take_missing(&mut self, unseen: Unseen) -> io::Result<Missing> {
        let mut all = std::mem::replace(&mut self.lacking, Sorter::new()).sorted()?;
        let (mut rows, mut count, mut undecided, mut last) = (Sorter::new(), 0, 0, None);
        while let Some(row) = all.next()? {
            if last.replace(row.seq) == Some(row.seq) {
                continue;
            }
            if row.is_undecided {
                undecided += 1;
            } else {
                count += 1;
                self.slice(row.created_at).missing += 1;
            }
            rows.push(row)?;
        }
        Ok(Missing {
            rows: rows.sorted()?,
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
        if message.fate == Fate::Elsewhere || is_erased && self.sides[ledger].allows_lookups {
            return Ok(());
        }
        self.sides[ledger].start.arrived(message);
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
        let recheck = RecheckRow::new(ledger, *message);
        let side = &mut self.sides[ledger];
        if side
            .change
            .as_ref()
            .is_some_and(|change| message.seq <= change.elsewhere_through)
        {
            side.elsewhere += u64::from(matches!(message.fate, Fate::Sent | Fate::SentLately));
            return Ok(());
        }
        if message.fate != Fate::Elsewhere && side.has_skipped(message.id)
            || message.fate == Fate::Sent && side.has_queue
        {
            return self.rechecks.push(recheck);
        }
        if !self.is_overdue(ledger, message) {
            return Ok(());
        }
        let side = &self.sides[ledger];
        match side.held_since.get(message.topic as usize) {
            Some(Some(held)) if message.created_at < *held && side.allows_lookups => {
                self.rechecks.push(recheck)
            }
            Some(Some(held)) if message.created_at < *held => self.undecided(ledger, message),
            _ => self.missing(ledger, message),
        }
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
