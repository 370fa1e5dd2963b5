//! Adds to the [`Ledger`] what many stores need: where each call was made, when it became due, and
//! what happened to its database. It does no I/O.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use uuid::Uuid;

use crate::judge::Finding;
use crate::ledger::{Ledger, Planned, Totals};
use crate::log::Stored;
use crate::writing::Batch;

/// One database, from its creation to its drop. A later one may have the same name.
#[derive(Debug)]
struct Database {
    name: String,
    was_broken: bool,
    is_dropped: bool,
    committed: Vec<usize>,
}

/// One call, which is also one transaction.
#[derive(Debug)]
struct Call {
    database: usize,
    scheduled_for: Option<Instant>,
    acknowledged: Option<Instant>,
    /// When its latest record was read.
    arrived: Option<Instant>,
}

impl Call {
    /// Returns how long it has been due at `now`, if its commit was acknowledged.
    fn waited(&self, now: Instant) -> Option<Duration> {
        let committed = self.acknowledged?;
        let due = self.scheduled_for.map_or(committed, |at| at.max(committed));
        Some(now.saturating_duration_since(due))
    }
}

/// The calls of a run with many stores.
#[derive(Debug)]
pub struct Books {
    ledger: Ledger,
    databases: Vec<Database>,
    calls: Vec<Call>,
    /// The first call after the faults have ended and everything was delivered.
    calm_from: Option<usize>,
    patience: Duration,
}

impl Books {
    /// Creates empty books. A message that waits for longer than `patience` is overdue.
    pub fn new(destinations: usize, patience: Duration) -> Self {
        Self {
            ledger: Ledger::new(destinations),
            databases: Vec::new(),
            calls: Vec::new(),
            calm_from: None,
            patience,
        }
    }

    /// Returns the number of a new database.
    pub fn add(&mut self, name: &str) -> usize {
        self.databases.push(Database {
            name: name.to_owned(),
            was_broken: false,
            is_dropped: false,
            committed: Vec::new(),
        });
        self.databases.len() - 1
    }

    /// Records a transaction with one call, and returns its number and its messages. Each database
    /// gets keys of its own, because stores have no common order. Scheduled messages get no key,
    /// because they have no order at all.
    pub fn call(
        &mut self,
        database: usize,
        batch: &Batch,
        scheduled_for: Option<Instant>,
    ) -> (usize, Vec<Planned>) {
        self.calls.push(Call {
            database,
            scheduled_for,
            acknowledged: None,
            arrived: None,
        });
        let batch = Batch {
            name: format!("{database}-{}", batch.name),
            keys: scheduled_for.map_or(batch.keys, |_| 0),
            ..batch.clone()
        };
        let transaction = self.ledger.begin();
        self.ledger.call(transaction, 0, &batch, false)
    }

    /// Records that the database has acknowledged the commit of a call.
    pub fn acknowledge(&mut self, call: usize, now: Instant) {
        self.calls[call].acknowledged = Some(now);
        self.ledger.acknowledge(call);
    }

    /// Records which calls a database has committed, according to its ledger table.
    pub fn commit(&mut self, database: usize, calls: Vec<usize>) {
        self.databases[database].committed = calls;
        let all = self.databases.iter().flat_map(|d| &d.committed);
        self.ledger.commit(&all.copied().collect::<Vec<_>>());
    }

    /// Records that relays cannot use a database for a while, so its messages may wait.
    pub fn note_broken(&mut self, database: usize) {
        self.databases[database].was_broken = true;
    }

    /// Records that later calls meet neither a fault nor a backlog.
    pub fn note_calm(&mut self) {
        self.calm_from = Some(self.calls.len());
    }

    /// Records that a database is dropped, after its last [`Books::commit`].
    ///
    /// Its undelivered messages are excused, with two exceptions: a message that a later one of its
    /// key has overtaken, and one that was overdue in a database that was never broken.
    pub fn note_dropped(&mut self, database: usize, now: Instant) {
        let database = &mut self.databases[database];
        database.is_dropped = true;
        for &call in &database.committed {
            let is_overdue = self.calls[call].waited(now) > Some(self.patience);
            if database.was_broken || !is_overdue {
                self.ledger.excuse(call);
            }
        }
    }

    /// Judges the next record of a partition in a destination's broker log.
    pub fn deliver(&mut self, destination: usize, record: &Stored<'_>, now: Instant) {
        self.ledger.deliver(destination, record);
        let Some(id) = record.id else { return };
        let Some(call) = self.calls.get_mut(call_of(id)) else {
            return;
        };
        call.arrived = Some(now);
        let mut report = |what| self.ledger.report(what, destination, id);
        if record.store != Some(self.databases[call.database].name.as_bytes()) {
            report("delivered without the name of its store");
        }
        if call.scheduled_for.is_some_and(|due| now < due) {
            report("delivered before it was due");
        }
    }

    /// Returns how many records the broker logs lack: of the dropped databases, or of the others.
    pub fn missing(&self, of_dropped: bool) -> i64 {
        let databases = self.databases.iter().filter(|d| d.is_dropped == of_dropped);
        let calls = databases.flat_map(|database| &database.committed);
        calls.map(|&call| self.ledger.missing(call)).sum()
    }

    /// Returns the longest time from a commit, or from the due time, to the last record, among the
    /// databases that were never broken. The name is that of its store.
    pub fn longest_delay(&self) -> Option<(Duration, &str)> {
        let delays = self.calls.iter().filter_map(|call| {
            let database = &self.databases[call.database];
            let delay = call.waited(call.arrived?)?;
            (!database.was_broken).then_some((delay, database.name.as_str()))
        });
        delays.max()
    }

    /// Returns the longest delay of a call after [`Books::note_calm`], in any database.
    pub fn longest_calm_delay(&self) -> Option<Duration> {
        let calls = self.calls[self.calm_from?..].iter();
        calls.filter_map(|call| call.waited(call.arrived?)).max()
    }

    /// Returns the numbers so far.
    pub fn totals(&self) -> Totals {
        self.ledger.totals()
    }

    /// Returns everything that is wrong. Each sample names its store.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = self.ledger.findings(false);
        for sample in findings.iter_mut().flat_map(|finding| &mut finding.first) {
            let id = Uuid::try_parse(sample).ok();
            if let Some(call) = id.and_then(|id| self.calls.get(call_of(id))) {
                *sample += &format!(" of {}", self.databases[call.database].name);
            }
        }
        findings
    }
}

fn call_of(id: Uuid) -> usize {
    id.as_u64_pair().0 as usize
}

/// Books that the services, the faults and the judge share.
#[derive(Clone, Debug)]
pub(super) struct Shared(Arc<Mutex<Books>>);

impl Shared {
    pub fn new(books: Books) -> Self {
        Self(Arc::new(Mutex::new(books)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Books> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
