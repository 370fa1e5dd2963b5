//! From the plan to the report. The outbox is read first: whatever it calls sent by then, a broker has by the time
//! that it is read.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{
    CommitLedger, Committed, Extent, Fate, Inspect, Ledger, LedgerError, Seq, StoreError,
    TopicPattern,
};

use crate::broker_log::BrokerLog;
use crate::compare::compare;
use crate::doubts::{Inquiry, Witness};
use crate::gaps::Gaps;
use crate::limits::{MARGIN, NOTES_MAX, PAGE_ROWS};
use crate::outcome::{Outcome, Unseen};
use crate::report::{LedgerReport, OutboxReport, Report};
use crate::row::{CommittedRow, SightingRow};
use crate::sorter::{Sorted, Sorter};
use crate::strangers::Strangers;
use crate::tally::{Rules, Side, Tally, micros};

/// Which messages are compared.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Those of this destination,
    pub destination: String,
    /// of these topics; `None`: of all that it covers,
    pub topic: Option<TopicPattern>,
    /// created from here on,
    pub since: DateTime<Utc>,
    /// and before; `None`: up to now.
    pub until: Option<DateTime<Utc>>,
    /// So long a message may take to be applied. What was sent later is under way, and what took longer is late.
    pub late: Duration,
    /// Nothing was ever removed from the ledgers: what is not there never was.
    pub never_pruned: bool,
}

/// A comparison that is being made.
pub struct Reconciliation {
    plan: Plan,
    since: DateTime<Utc>,
    until: DateTime<Utc>,
    /// What was sent later is under way.
    settled_until: DateTime<Utc>,
    outbox: OutboxReport,
    committed: Sorter<CommittedRow>,
    topics: HashMap<Arc<str>, Topic>,
    ledgers: Vec<Sorted<SightingRow>>,
    /// For each of the ledgers, itself if it was handed over. The mutex only keeps this type `Sync`.
    witnesses: Mutex<Vec<Option<Witness>>>,
    tally: Tally,
    notes: Vec<String>,
    unseen: Unseen,
    /// Stretches of the outbox, both ends included, that may hold more than was read: those outside of the window, and
    /// those where a seq was missing, which a transaction that takes long may commit yet.
    unread: Vec<(Seq, Seq)>,
}

/// A topic of the outbox.
#[derive(Clone, Copy)]
struct Topic {
    /// Stands for it on the disk.
    number: u32,
    /// Some of its messages are compared.
    is_compared: bool,
    /// The broker has acknowledged one of those.
    is_sent: bool,
}

/// Why nothing could be compared. Completes "failed to …".
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// The window holds nothing that could be compared.
    #[error("compare what was committed from {since} to {until}: {problem}")]
    Window {
        /// Where it begins.
        since: DateTime<Utc>,
        /// Where it ends.
        until: DateTime<Utc>,
        /// What is wrong with it.
        problem: String,
    },
    /// The outbox cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A ledger cannot be read.
    #[error("read {name}: {error}")]
    Ledger {
        /// Which one.
        name: String,
        /// Why.
        error: LedgerError,
    },
    /// What does not fit into memory is sorted on the disk.
    #[error(
        "sort messages in {folder}: {0}. Hint: set TMPDIR to a directory with 100 bytes free per \
         message",
        folder = std::env::temp_dir().display()
    )]
    Disk(#[from] io::Error),
}

/// Reads `ledger` to its end.
async fn sort(
    name: &str,
    ledger: &mut dyn Ledger,
    may_be_foreign: bool,
    progress: impl Fn(u64),
) -> Result<Sorter<SightingRow>, ReconcileError> {
    let (mut sorter, mut read) = (Sorter::new(), 0);
    loop {
        let page = ledger
            .page()
            .await
            .map_err(|error| unreadable(name, error))?;
        if page.is_empty() {
            return Ok(sorter);
        }
        for sighting in &page {
            sorter.push(SightingRow {
                may_be_foreign,
                ..sighting.into()
            })?;
        }
        read += page.len() as u64;
        progress(read);
    }
}

pub(crate) fn unreadable(name: &str, error: LedgerError) -> ReconcileError {
    let name = name.to_owned();
    ReconcileError::Ledger { name, error }
}

impl Reconciliation {
    /// Reads the outbox. `progress` is told how much of it was read, and how much there is.
    ///
    /// # Errors
    /// When the window is none, and what the store and the disk say.
    pub async fn begin(
        plan: Plan,
        outbox: &dyn CommitLedger,
        progress: impl Fn(u64, u64),
    ) -> Result<Self, ReconcileError> {
        let since = plan.since.max(DateTime::UNIX_EPOCH + MARGIN);
        // The store's clock may be ahead of this one.
        let until = plan
            .until
            .unwrap_or_else(|| Utc::now() + TimeDelta::days(1));
        let extent = outbox.extent(since - MARGIN, until).await?;
        let mut this = Self::new(plan, since, &extent)?;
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
            notes.push(format!("{gone}, so older messages were not compared"));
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
            outbox: OutboxReport::default(),
            committed: Sorter::new(),
            topics: HashMap::new(),
            ledgers: Vec::new(),
            witnesses: Mutex::default(),
            tally: Tally::new(rules, Strangers::new(since, extent.retained_since)),
            notes,
            unseen: Unseen {
                is_shortened: retained.is_some(),
                ..Unseen::default()
            },
            unread: vec![(Seq::MIN, extent.from - 1)],
        })
    }

    /// The window: from its first moment to before its last.
    pub fn window(&self) -> (DateTime<Utc>, DateTime<Utc>) {
        (self.since, self.until)
    }

    /// The destination whose messages are compared.
    pub fn destination(&self) -> &str {
        &self.plan.destination
    }

    /// Their topics, those that something was sent to: a broker may not even know the others.
    pub fn topics(&self) -> Vec<TopicPattern> {
        let sent = self.topics.iter().filter(|(_, topic)| topic.is_sent);
        // A topic that is no name was written past the outbox, and never sent.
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
                topic.is_sent |= matches!(message.fate, Fate::Sent | Fate::SentLately);
                self.outbox.committed += 1;
                self.tally.slice(row.created_at).committed += 1;
            }
            None => row.fate = Fate::Elsewhere,
        }
        self.committed.push(row)
    }

    /// Reads a ledger. It must not have been looked into before the outbox was read. One that has messages `at_once`
    /// has each that the outbox calls sent; others come behind, and have some time for it.
    ///
    /// # Errors
    /// What the ledger and the disk say.
    pub async fn read(
        &mut self,
        name: &str,
        at_once: bool,
        ledger: &mut dyn Ledger,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        let sorter = sort(name, ledger, false, progress).await?;
        self.add(name, at_once, ledger, sorter)
    }

    /// Like [`Self::read`], for an inbox that may also have the messages of other stores. It does
    /// not name them, so none of its messages is unexpected.
    ///
    /// # Errors
    /// Those of the ledger and the disk.
    pub async fn read_shared_inbox(
        &mut self,
        name: &str,
        inbox: &mut dyn Ledger,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        let sorter = sort(name, inbox, true, progress).await?;
        self.notes.push(format!(
            "{name} may hold messages of other stores, so it was not checked for unexpected ones"
        ));
        self.add(name, false, inbox, sorter)
    }

    /// Like [`Self::read`], for a broker that `store` shares with others. Their records are left
    /// out. A record that names no store counts if its ID matches, and is never unexpected.
    ///
    /// # Errors
    /// Those of the broker and the disk.
    pub async fn read_shared_broker(
        &mut self,
        name: &str,
        store: &str,
        log: &mut BrokerLog,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        log.select_store(store);
        self.read_records(name, log, progress).await
    }

    /// Reads a broker, and keeps it to ask which absent messages it has pruned. With `store`, it is
    /// shared as in [`Self::read_shared_broker`].
    ///
    /// # Errors
    /// Those of the broker and the disk.
    pub async fn read_broker(
        &mut self,
        name: &str,
        store: Option<&str>,
        mut log: BrokerLog,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        if let Some(store) = store {
            log.select_store(store);
        }
        log.match_any_time();
        self.read_records(name, &mut log, progress).await?;
        self.keep(Box::new(log), true);
        Ok(())
    }

    /// Reads an inbox, and keeps it to ask about the ids that it has skipped or may have pruned.
    /// `is_shared` is as in [`Self::read_shared_inbox`].
    ///
    /// # Errors
    /// Those of the ledger and the disk.
    pub async fn read_inbox(
        &mut self,
        name: &str,
        is_shared: bool,
        mut inbox: Box<dyn Ledger>,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        match is_shared {
            true => self.read_shared_inbox(name, &mut *inbox, progress).await?,
            false => self.read(name, false, &mut *inbox, progress).await?,
        }
        if !is_shared && !inbox.skipped().is_empty() {
            self.notes.push(format!(
                "{name} was searched for unexpected messages only among the UUIDv7 IDs of this \
                 range. Hint: pass --full-scan to read the whole inbox"
            ));
        }
        self.keep(inbox, false);
        Ok(())
    }

    async fn read_records(
        &mut self,
        name: &str,
        log: &mut BrokerLog,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        let (mut sorter, mut read) = (Sorter::new(), 0);
        loop {
            let rows = log.rows().await.map_err(|error| unreadable(name, error))?;
            if rows.is_empty() {
                return self.add(name, true, log, sorter);
            }
            read += rows.len() as u64;
            rows.into_iter().try_for_each(|row| sorter.push(row))?;
            progress(read);
        }
    }

    fn add(
        &mut self,
        name: &str,
        at_once: bool,
        ledger: &dyn Ledger,
        sorter: Sorter<SightingRow>,
    ) -> Result<(), ReconcileError> {
        let (held_since, notes) = self.held_since(name, ledger);
        self.ledgers.push(sorter.sorted()?);
        let witnesses = self.witnesses.get_mut();
        witnesses.unwrap_or_else(PoisonError::into_inner).push(None);
        self.tally.sides.push(Side {
            at_once,
            held_since,
            notes,
            report: LedgerReport {
                name: name.to_owned(),
                ..LedgerReport::default()
            },
            ..Side::default()
        });
        Ok(())
    }

    /// Keeps the ledger that was added last.
    fn keep(&mut self, ledger: Box<dyn Ledger>, needs_keys: bool) {
        let witnesses = self
            .witnesses
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some((side, witness)) = self.tally.sides.last_mut().zip(witnesses.last_mut()) {
            (side.is_witness, side.skipped) = (true, ledger.skipped());
            *witness = Some(Witness { ledger, needs_keys });
        }
    }

    /// From when on a ledger is whole, for each topic; and a note about those of which it is not.
    fn held_since(&self, name: &str, ledger: &dyn Ledger) -> (Vec<Option<i64>>, Vec<String>) {
        let (mut all, mut notes) = (vec![None; self.topics.len()], Vec::new());
        let mut forgotten: BTreeMap<DateTime<Utc>, Vec<&str>> = BTreeMap::new();
        let compared = self.topics.iter().filter(|(_, topic)| topic.is_compared);
        for (topic, of) in compared.clone().filter(|_| !self.plan.never_pruned) {
            if let Some(held) = ledger.held_since(topic).map(|held| held.min(self.until)) {
                all[of.number as usize] = Some(micros(held));
                forgotten.entry(held).or_default().push(topic);
            }
        }
        let compared = compared.count();
        for (held, mut topics) in forgotten.into_iter().rev().take(NOTES_MAX) {
            topics.sort_unstable();
            let of = match topics.as_slice() {
                topics if topics.len() == compared => String::new(),
                [topic] => format!(" of topic {topic}"),
                [topic, others @ ..] => format!(" of topic {topic} and {} others", others.len()),
                [] => continue,
            };
            notes.push(format!(
                "{name} may have pruned messages{of} from before {held}, so older absent ones are \
                 undecided unless something shows what became of them"
            ));
        }
        (all, notes)
    }

    /// Compares everything that was read. It cannot read the keys of absent messages, so none counts
    /// as pruned by a broker: see [`Self::compare_with_keys`].
    ///
    /// # Errors
    /// What the store and the disk say.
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
            witnesses,
            mut notes,
            ..
        } = self;
        tally.topics = vec![Arc::from(""); topics.len()];
        for (name, topic) in topics {
            tally.topics[topic.number as usize] = name;
        }
        // It reads from the disk all the time.
        let compared = tokio::task::spawn_blocking(move || {
            compare(committed.sorted()?, ledgers, &mut tally).map(|()| tally)
        });
        let mut tally = compared.await.map_err(io::Error::other)??;
        let destination = &self.plan.destination;
        let inquiry = Inquiry {
            outbox,
            inspect,
            destination,
            never_pruned: self.plan.never_pruned,
            tally: &mut tally,
        };
        let mut witnesses = witnesses
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner);
        inquiry.run(&mut witnesses).await?;
        let strangers = tally
            .strangers
            .unexpected(outbox, destination, &self.unread);
        let mut strangers = strangers.await?;
        while let Some(stranger) = strangers.next()? {
            tally.unexpected(&stranger);
        }
        notes.extend(tally.sides.iter().flat_map(Side::notes));
        let missing = tally.take_missing(Unseen {
            pruned: tally.sides.iter().map(|side| side.pruned).collect(),
            ..self.unseen
        })?;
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
