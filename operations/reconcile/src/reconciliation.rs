//! Runs a plan and produces the report. The outbox is read first, so every message that it shows as
//! sent has reached the broker before the broker is read.

mod ledgers;

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{
    BrokerChange, CommitLedger, Committed, Extent, Fate, Inspect, Seq, TopicPattern,
};

use crate::compare::compare;
use crate::error::ReconcileError;
use crate::gaps::Gaps;
use crate::limits::{MARGIN, PAGE_ROWS};
use crate::outcome::{Outcome, Unseen};
use crate::recheck::{Clock, OpenLedger, Rechecker};
use crate::report::{OutboxReport, Report};
use crate::row::{CommittedRow, SightingRow};
use crate::shared_ids::SharedIds;
use crate::side::{Side, list};
use crate::sorter::{Sorted, Sorter};
use crate::tally::{Rules, Tally, micros};
use crate::unmatched::UnmatchedIds;

/// Which messages are compared.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The destination.
    pub destination: String,
    /// Only these topics; `None`: all that the destination covers.
    pub topic: Option<TopicPattern>,
    /// Only messages created at or after this time.
    pub since: DateTime<Utc>,
    /// Only messages created before this time; `None`: now.
    pub until: Option<DateTime<Utc>>,
    /// The time allowed for applying a message. One that was sent more recently is still in flight,
    /// and one that took longer is late.
    pub late: Duration,
    /// The ledgers are never pruned, so an absent message never arrived.
    pub never_pruned: bool,
}

/// A comparison that is being made.
pub struct Reconciliation {
    plan: Plan,
    since: DateTime<Utc>,
    until: DateTime<Utc>,
    /// Messages sent after this time may still be in flight.
    settled_until: DateTime<Utc>,
    clock: Clock,
    /// When the outbox was read to its end.
    read_at: DateTime<Utc>,
    outbox: OutboxReport,
    committed: Sorter<CommittedRow>,
    topics: HashMap<Arc<str>, Topic>,
    ledgers: Vec<Sorted<SightingRow>>,
    /// Each ledger, if it stays open for lookups. The mutex only keeps this type `Sync`.
    open_ledgers: Mutex<Vec<Option<OpenLedger>>>,
    tally: Tally,
    notes: Vec<String>,
    unseen: Unseen,
    /// Inclusive ranges of seqs that may hold unread messages: those outside the window, and gaps
    /// that a long transaction may still fill.
    unread: Vec<(Seq, Seq)>,
    /// With this store's number among them.
    shared_ids: Option<(SharedIds, u32)>,
    /// The destination's last change of broker, unless that was before the window.
    change: Option<BrokerChange>,
}

/// A topic of the outbox.
#[derive(Clone, Copy)]
struct Topic {
    /// Identifies it in the rows on disk.
    number: u32,
    /// Some of its messages are compared.
    is_compared: bool,
    /// The present broker has acknowledged one of those.
    is_sent: bool,
}

impl Reconciliation {
    /// Reads the outbox. `progress` receives the amount read and the total.
    ///
    /// # Errors
    /// The window is empty, or the store or the disk fails.
    pub async fn begin(
        plan: Plan,
        outbox: &dyn CommitLedger,
        progress: impl Fn(u64, u64),
    ) -> Result<Self, ReconcileError> {
        Self::begin_among(plan, outbox, None, progress).await
    }

    /// Like [`Self::begin`]. With `shared`, it adds the ids of the sent messages to those of other
    /// stores, under this store's name.
    ///
    /// # Errors
    /// As [`Self::begin`].
    pub async fn begin_among(
        plan: Plan,
        outbox: &dyn CommitLedger,
        shared: Option<(&SharedIds, &str)>,
        progress: impl Fn(u64, u64),
    ) -> Result<Self, ReconcileError> {
        let since = plan.since.max(DateTime::UNIX_EPOCH + MARGIN);
        // The store's clock may be ahead of this one.
        let until = plan
            .until
            .unwrap_or_else(|| Utc::now() + TimeDelta::days(1));
        let extent = outbox.extent(since - MARGIN, until).await?;
        let mut this = Self::new(plan, since, &extent)?;
        this.shared_ids = shared.map(|(ids, store)| (ids.clone(), ids.add_store(store)));
        let change = outbox.broker_change(&this.plan.destination).await?;
        this.change = change.filter(|change| change.at >= this.since - MARGIN);
        let (mut from, all) = (extent.from, extent.to - extent.from + 1);
        let mut gaps = Gaps::new(this.since..this.until, &extent);
        loop {
            let of = &this.plan.destination;
            let page = outbox.committed(of, from, extent.to, this.settled_until, PAGE_ROWS);
            let page = page.await?;
            let Some(last) = page.last() else {
                this.unread.push((from, Seq::MAX));
                gaps.end_before(extent.to.saturating_add(1));
                this.unseen.absent_seqs = gaps.count;
                this.notes.extend(gaps.note());
                this.read_at = this.clock.now();
                return Ok(this);
            };
            if last.seq - from + 1 != page.len() as Seq {
                this.unread.push((from, last.seq));
            }
            from = last.seq + 1;
            let mut waiting = page.iter().filter(|message| message.fate == Fate::Waiting);
            let mut not_due = HashSet::new();
            if let Some(first) = waiting.next() {
                let last = waiting.next_back().unwrap_or(first);
                not_due.extend(outbox.not_due(first.seq, last.seq).await?);
            }
            for message in &page {
                gaps.take(message);
                this.take(message, !not_due.contains(&message.seq))?;
            }
            progress((from - extent.from).unsigned_abs(), all.unsigned_abs());
        }
    }

    fn new(plan: Plan, since: DateTime<Utc>, extent: &Extent) -> Result<Self, ReconcileError> {
        let until = plan.until.unwrap_or(extent.now);
        let wrong = |problem: String| ReconcileError::Window {
            since,
            until,
            problem,
        };
        if since > extent.now || until > extent.now {
            return Err(wrong(format!(
                "the range extends past the store's current time, {}",
                extent.now
            )));
        }
        if since >= until {
            return Err(wrong("the range ends before it begins".to_owned()));
        }
        let mut notes = Vec::new();
        let retained = extent.retained_since.filter(|retained| *retained > since);
        if let Some(retained) = retained {
            let gone = format!("the outbox retains no messages from before {retained}");
            if retained >= until {
                return Err(wrong(gone));
            }
            notes.push(format!(
                "{gone}, so older messages were not compared. Hint: pass a later --since"
            ));
        }
        let since = retained.unwrap_or(since);
        let late = TimeDelta::from_std(plan.late).unwrap_or(TimeDelta::MAX);
        let settled_until = extent.now.checked_sub_signed(late);
        let settled_until =
            settled_until.map_or(DateTime::UNIX_EPOCH, |at| at.max(DateTime::UNIX_EPOCH));
        let rules = Rules {
            since: micros(since),
            until: micros(until),
            is_shortened: retained.is_some(),
            late: late.num_microseconds().unwrap_or(i64::MAX),
        };
        Ok(Self {
            plan,
            since,
            until,
            settled_until,
            clock: Clock::new(extent.now),
            read_at: extent.now,
            outbox: OutboxReport::default(),
            committed: Sorter::new(),
            topics: HashMap::new(),
            ledgers: Vec::new(),
            open_ledgers: Mutex::default(),
            tally: Tally::new(rules, UnmatchedIds::new(since, extent.retained_since)),
            notes,
            unseen: Unseen {
                is_shortened: retained.is_some(),
                ..Unseen::default()
            },
            unread: vec![(Seq::MIN, extent.from - 1)],
            shared_ids: None,
            change: None,
        })
    }

    /// Returns the window's start (inclusive) and end (exclusive).
    pub fn window(&self) -> (DateTime<Utc>, DateTime<Utc>) {
        (self.since, self.until)
    }

    /// Returns the time by the store's clock.
    #[doc(hidden)]
    pub fn now(&self) -> DateTime<Utc> {
        self.clock.now()
    }

    /// The destination whose messages are compared.
    pub fn destination(&self) -> &str {
        &self.plan.destination
    }

    /// Returns the compared topics that have a sent message. The others may not exist at the
    /// broker.
    pub fn topics(&self) -> Vec<TopicPattern> {
        let sent = self.topics.iter().filter(|(_, topic)| topic.is_sent);
        // A row with an invalid topic bypassed `enqueue`, and was never sent.
        sent.filter_map(|(name, _)| name.parse().ok()).collect()
    }

    /// How many messages were committed in the window.
    pub fn committed(&self) -> u64 {
        self.outbox.committed
    }

    fn take(&mut self, message: &Committed, is_due: bool) -> io::Result<()> {
        let new = Topic {
            number: self.topics.len() as u32,
            is_compared: false,
            is_sent: false,
        };
        let topic = self.topics.entry(message.topic.clone()).or_insert(new);
        let mut row = CommittedRow::new(message, topic.number);
        let is_compared = (self.since..self.until).contains(&message.created_at)
            && self
                .plan
                .topic
                .as_ref()
                .is_none_or(|t| t.matches(&message.topic));
        let count = match message.fate {
            _ if !is_compared => None,
            Fate::Elsewhere => None,
            Fate::Waiting if is_due => Some(&mut self.outbox.waiting),
            Fate::Waiting => Some(&mut self.unseen.scheduled),
            Fate::Sent | Fate::SentLately => Some(&mut self.outbox.sent),
            Fate::Dead => Some(&mut self.outbox.dead),
            Fate::Expired => Some(&mut self.outbox.expired),
            Fate::Discarded => Some(&mut self.outbox.discarded),
        };
        match count {
            Some(count) => {
                *count += 1;
                topic.is_compared = true;
                if matches!(message.fate, Fate::Sent | Fate::SentLately) {
                    let change = self.change.as_ref();
                    topic.is_sent |= change.is_none_or(|c| message.seq > c.elsewhere_through);
                    if let Some((ids, store)) = &self.shared_ids {
                        ids.push(*store, message.id)?;
                    }
                }
                self.outbox.committed += 1;
                self.tally.slice(row.created_at).committed += 1;
            }
            None => row.fate = Fate::Elsewhere,
        }
        self.committed.push(row)
    }

    /// Compares everything that was read. It cannot read the keys of absent messages, so none counts
    /// as pruned by a broker: see [`Self::compare_with_keys`].
    ///
    /// # Errors
    /// The store or the disk fails.
    pub async fn compare(self, outbox: &dyn CommitLedger) -> Result<Outcome, ReconcileError> {
        self.compare_with_keys(outbox, None).await
    }

    /// Compares everything that was read. `inspect` supplies the keys of absent messages, from which
    /// a broker finds their partitions.
    ///
    /// # Errors
    /// Those of the store, the ledgers and the disk.
    pub async fn compare_with_keys(
        self,
        outbox: &dyn CommitLedger,
        inspect: Option<&dyn Inspect>,
    ) -> Result<Outcome, ReconcileError> {
        let Self {
            committed,
            ledgers,
            mut tally,
            topics,
            open_ledgers,
            mut notes,
            ..
        } = self;
        tally.topics = vec![Arc::from(""); topics.len()];
        let mut sent = Vec::new();
        for (name, topic) in topics {
            sent.extend(topic.is_sent.then_some(topic.number));
            tally.topics[topic.number as usize] = name;
        }
        // The join does blocking disk reads.
        let compared = tokio::task::spawn_blocking(move || {
            compare(committed.sorted()?, ledgers, &mut tally).map(|()| tally)
        });
        let mut tally = compared.await.map_err(io::Error::other)??;
        let destination = &self.plan.destination;
        let rechecker = Rechecker {
            outbox,
            inspect,
            destination,
            never_pruned: self.plan.never_pruned,
            change: self.change.as_ref(),
            clock: self.clock,
            read_at: self.read_at,
            settled_until: self.settled_until,
            compacted: HashSet::new(),
            tally: &mut tally,
        };
        let mut open_ledgers = open_ledgers
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner);
        rechecker.run(&mut open_ledgers).await?;
        let unmatched_ids = tally
            .unmatched_ids
            .unexpected(outbox, destination, &self.unread);
        let mut unmatched_ids = unmatched_ids.await?;
        while let Some(unmatched) = unmatched_ids.next()? {
            tally.unexpected(&unmatched);
        }
        notes.extend(
            tally
                .sides
                .iter()
                .flat_map(|side| side.notes(&tally.topics)),
        );
        let mut unseen = unseen(&tally.sides, self.unseen);
        if let Some(topics) = uncovered(&tally, &sent) {
            unseen
                .doubts
                .push(format!("no known consumer reads {topics}"));
            notes.push(format!(
                "nothing shows whether the messages of {topics} arrived. Hint: pass --inbox URL \
                 or --ids FILE with what their consumer has applied"
            ));
        }
        let missing = tally.take_missing(unseen)?;
        let report = Report {
            destination: self.plan.destination,
            since: self.since,
            until: self.until,
            settled_until: self.settled_until,
            outbox: self.outbox,
            ledgers: tally.reports(),
            notes,
            slices: tally.slices,
        };
        Ok(Outcome { report, missing })
    }
}

/// Adds what the ledgers could not show to `unseen`.
fn unseen(sides: &[Side], mut unseen: Unseen) -> Unseen {
    let is_alone = sides.iter().all(Side::is_added);
    for (at, side) in sides.iter().enumerate() {
        unseen.pruned.push(side.absent.pruned);
        unseen.before_start += side.absent.before_first;
        unseen.doubts.extend(side.doubts(is_alone));
        if side.is_added() {
            unseen.added_ledgers.push(at);
            unseen.added_before_start += side.absent.before_first;
        }
    }
    unseen
}

/// Names the topics among `sent` on which no ledger was compared.
fn uncovered(tally: &Tally, sent: &[u32]) -> Option<String> {
    let names = sent
        .iter()
        .map(|&topic| (topic, &*tally.topics[topic as usize]));
    let names = names.filter(|(topic, name)| !tally.sides.iter().any(|s| s.reads(*topic, name)));
    let mut names: Vec<_> = names.map(|(_, name)| name).collect();
    names.sort_unstable();
    (!names.is_empty()).then(|| list(&names))
}
