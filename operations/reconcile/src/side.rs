//! What is known of one ledger beside its messages, and the notes that explain its counts.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use outbox_core::BrokerChange;
use uuid::Uuid;

use crate::arrivals::Arrivals;
use crate::expectation::{Activity, Expectation};
use crate::limits::NOTES_MAX;
use crate::report::LedgerReport;
use crate::row::CommittedRow;

#[derive(Default)]
pub(crate) struct Side {
    /// It has a message as soon as the outbox shows it as sent. Other ledgers may lag.
    pub at_once: bool,
    /// Set for a ledger that is asked how far it has come.
    pub expectation: Option<Expectation>,
    pub activity: Activity,
    /// For each topic: messages created before this time may have been pruned.
    pub held_since: Vec<Option<i64>>,
    pub report: LedgerReport,
    /// Missing messages by topic.
    pub missing: BTreeMap<u32, u64>,
    /// It stays open for lookups of single messages.
    pub allows_lookups: bool,
    /// An absent message may wait in its queue.
    pub has_queue: bool,
    /// The ids that were not read.
    pub skipped: Vec<RangeInclusive<Uuid>>,
    /// The most by which a message seemed to arrive before it was created, in microseconds.
    pub clock_skew: i64,
    pub arrivals: Arrivals,
    pub absent: Absent,
    /// Why it may have pruned messages.
    pub notes: Vec<String>,
    /// When it became the destination's broker.
    pub change: Option<BrokerChange>,
}

/// The absent messages that are not missing, by their reason.
#[derive(Default)]
pub(crate) struct Absent {
    /// They expired in its queue.
    pub expired: u64,
    /// It is shown to have pruned them.
    pub pruned: u64,
    /// Those among the pruned that a consumer has, so that they were seen after all.
    pub pruned_but_applied: u64,
    /// They went to an earlier broker.
    pub elsewhere: u64,
    /// Undecided, because it has not reached them.
    pub backlog: u64,
    /// Undecided, because they precede its first message.
    pub before_first: u64,
    /// When the newest of those was created.
    pub before_first_until: i64,
    /// The oldest message that is undecided for another reason.
    pub unexplained: Option<CommittedRow>,
    /// Under way, although it has later ones.
    pub overtaken: u64,
    /// They precede the start that is recorded or stated.
    pub before_start: u64,
    /// By topic, those of the topics that it is not recorded to read.
    pub unread: BTreeMap<u32, u64>,
}

impl Side {
    pub fn has_skipped(&self, id: Uuid) -> bool {
        self.skipped.iter().any(|range| range.contains(&id))
    }

    pub fn is_added(&self) -> bool {
        self.expectation.as_ref().is_some_and(|e| e.is_added)
    }

    /// Returns whether it is compared on a topic. That is certain once all arrivals are known.
    pub fn reads(&self, number: u32, name: &str) -> bool {
        let topics = self.expectation.as_ref().and_then(|e| e.topics.as_ref());
        topics.is_none_or(|topics| match &topics.declared {
            Some(patterns) => patterns.iter().any(|pattern| pattern.matches(name)),
            None => topics.earlier.contains(name) || self.arrivals.first_of_topic(number).is_some(),
        })
    }

    /// Returns a phrase for each reason why the comparison cannot vouch for this ledger.
    /// `is_alone`: no other ledger shows what became of the messages that this one has pruned.
    pub fn doubts(&self, is_alone: bool) -> Vec<String> {
        let (name, absent) = (&self.report.name, &self.absent);
        let unexplained = self.report.unknown - absent.backlog - absent.before_first;
        let pruned = match self.is_added() && !is_alone {
            true => 0,
            false => absent.pruned - absent.pruned_but_applied,
        };
        let doubts = [
            (absent.backlog, format!("{name} has not reached")),
            (unexplained, format!("{name} may have lost or pruned")),
            (
                absent.before_first,
                format!("{name} may have started after"),
            ),
            (absent.overtaken, format!("{name} has not caught up on")),
            (pruned, format!("{name} has pruned")),
        ];
        let doubts = doubts.into_iter().filter(|(count, _)| *count > 0);
        Vec::from_iter(doubts.map(|(count, text)| format!("{text} {}", messages(count))))
    }

    /// Returns the notes about its absent messages. `topics` has the names of all topics.
    pub fn notes(&self, topics: &[Arc<str>]) -> Vec<String> {
        let (name, absent, mut notes) = (&self.report.name, &self.absent, Vec::new());
        let mut note = |count: u64, text: &dyn Fn(String) -> String| {
            notes.extend((count > 0).then(|| text(messages(count))));
        };
        note(absent.backlog, &|some| self.backlog_note(&some));
        note(absent.before_first, &|some| self.before_first_note(&some));
        note(absent.overtaken, &|some| {
            format!(
                "{name} lacks {some} that it should have had before its last one, but --late \
                 allows more time. Hint: compare again later, or pass a shorter --late"
            )
        });
        note(absent.pruned - absent.pruned_but_applied, &|some| {
            format!(
                "{name} has pruned {some} of this range, so they were not seen. Hint: pass a \
                 later --since"
            )
        });
        note(absent.before_start, &|some| {
            format!("{name} was meant to start after {some} of this range")
        });
        note(absent.expired, &|some| {
            format!("{some} expired before {name} applied them, and are not missing")
        });
        note(self.report.dead * u64::from(self.is_added()), &|some| {
            format!("{name} has dead-lettered or discarded {some}. Hint: run `outbox failures`")
        });
        note(absent.unread.values().sum(), &|some| {
            self.unread_note(&some, topics)
        });
        if let Some(CommittedRow { id, seq, .. }) = absent.unexplained {
            let count = self.report.unknown - absent.backlog - absent.before_first;
            notes.extend(self.notes.iter().cloned());
            notes.push(format!(
                "{name} lacks {}, and nothing shows whether it lost or pruned them; the oldest is \
                 {id} (seq {seq}). Hint: if a consumer that is not compared here needs them, \
                 resend them with {}--resend --undecided. It applies one twice if its inbox has \
                 pruned it. If none does, pass a later --since",
                messages(count),
                self.selection()
            ));
        }
        notes.extend(self.change_note());
        notes
    }

    fn consumer(&self) -> Option<&str> {
        self.expectation.as_ref()?.consumer.as_deref()
    }

    /// Returns the option without which `--undecided` leaves this ledger out.
    fn selection(&self) -> String {
        let added = self.consumer().filter(|_| self.is_added());
        added.map_or_else(String::new, |name| format!("--consumer {name} "))
    }

    fn backlog_note(&self, some: &str) -> String {
        let name = &self.report.name;
        let Some(consumer) = self.consumer() else {
            return format!(
                "{name} ends before {some}, so it cannot show whether they arrived. Hint: export \
                 it again, or pass --until"
            );
        };
        let (state, hint) = match self.activity {
            Activity::Running => (
                "is behind",
                "compare again when it has caught up".to_owned(),
            ),
            Activity::Stopped => (
                "is not running",
                "start it, and compare again when it has caught up".to_owned(),
            ),
            Activity::Paused => ("is paused", format!("run `outbox resume {consumer}`")),
            Activity::Unreported => (
                "reports no progress",
                format!(
                    "compare again when it has caught up. If it has, {}--resend --undecided \
                     resends them",
                    self.selection()
                ),
            ),
        };
        format!("{name} {state}, and has not reached {some}. They may be a backlog. Hint: {hint}")
    }

    fn before_first_note(&self, some: &str) -> String {
        let (name, consumer) = (&self.report.name, self.consumer().unwrap_or("NAME"));
        let newest = DateTime::from_timestamp_micros(self.absent.before_first_until);
        let after = time(newest.unwrap_or_default() + TimeDelta::milliseconds(1));
        format!(
            "{name} lacks {some} before its first one, and its start is not recorded. It started \
             after them, or lost them. Hint: state the start. With --start {consumer}=beginning \
             they are missing, and --start {consumer}={after} leaves them out"
        )
    }

    fn unread_note(&self, some: &str, topics: &[Arc<str>]) -> String {
        let unread = self.absent.unread.keys();
        let mut names: Vec<&str> = unread.map(|topic| &*topics[*topic as usize]).collect();
        names.sort_unstable();
        format!(
            "{} is not recorded to read {}, so it was not compared on {some}",
            self.report.name,
            list(&names)
        )
    }

    fn change_note(&self) -> Option<String> {
        let BrokerChange { from, at, .. } = self.change.as_ref()?;
        let (name, at) = (&self.report.name, time(*at));
        let effect = match (
            self.absent.elsewhere,
            self.report.missing + self.report.unknown,
        ) {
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

fn messages(count: u64) -> String {
    match count {
        1 => "1 message".to_owned(),
        _ => format!("{count} messages"),
    }
}

/// Names the first few of `topics`.
pub(crate) fn list(topics: &[&str]) -> String {
    let (named, rest) = topics.split_at(topics.len().min(NOTES_MAX));
    match rest.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more topics", named.join(", ")),
    }
}

fn time(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}
