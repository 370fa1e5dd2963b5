//! What the services enqueued, compared with what was delivered and applied. It does no I/O.
//!
//! Each call to enqueue inserts its number into a table, in the same transaction. That table
//! decides what was committed. MySQL and SQLite do not report a transaction's snapshot, so the
//! order is judged by a logical clock in this process, and by the turns at a hot key's row lock.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use uuid::Uuid;

use crate::judge::Finding;
use crate::limits::SAMPLES;
use crate::log::Stored;
use crate::writing::Batch;

/// One message to enqueue. Its body is its id, repeated up to `size` bytes.
#[derive(Clone, Debug)]
pub struct Planned {
    /// The number of its call, then its index in the call.
    pub id: Uuid,
    /// Its key.
    pub key: Option<String>,
    /// The size of its body.
    pub size: usize,
}

/// Returns the id of a call's message. It is never the nil UUID, which a consumer takes for no id.
fn message_id(call: usize, index: usize) -> Uuid {
    Uuid::from_u64_pair(call as u64, index as u64 + 1)
}

impl Planned {
    fn of(call: usize, index: usize, batch: &Batch) -> Self {
        let id = message_id(call, index);
        let mut hash = DefaultHasher::new();
        id.hash(&mut hash);
        let key = match batch.keys as usize {
            0 => None,
            1 => Some(batch.name.clone()),
            keys => Some(format!("{}-{}", batch.name, index % keys)),
        };
        let size = hash.finish() as usize % (batch.size_max as usize + 1);
        Self { id, key, size }
    }

    /// Returns its body.
    pub fn body(&self) -> String {
        let mut body = self.id.to_string().repeat(self.size / 36 + 1);
        body.truncate(self.size);
        body
    }
}

/// Numbers of messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Committed, as of the last [`Ledger::commit`].
    pub committed: i64,
    /// Committed without a procedure.
    pub direct: i64,
    /// Records in the broker logs of all destinations.
    pub records: i64,
    /// Second copies that the failover explains.
    pub resent: i64,
}

#[derive(Debug)]
struct Call {
    batch: Batch,
    transaction: usize,
    /// The turn at the row lock of a hot key, or 0.
    turn: i64,
    is_direct: bool,
    is_committed: bool,
    is_excused: bool,
    /// For each destination: how many of the messages its broker log holds.
    delivered: Vec<i64>,
    /// For each destination and message: its records in the broker log.
    copies: Vec<Vec<u8>>,
    /// For each message: its applications.
    applied: Vec<u8>,
}

/// The latest of a key's messages that the broker log holds so far.
#[derive(Debug, Default)]
struct Latest {
    partition: usize,
    call: usize,
    turn: i64,
    by_transaction: HashMap<usize, Uuid>,
}

impl Latest {
    /// Returns whether the log holds a message that must follow the message `id` of `call`.
    fn has_overtaken(&self, id: Uuid, call: &Call, acknowledged: Option<usize>) -> bool {
        self.by_transaction.get(&call.transaction) > Some(&id)
            || acknowledged.is_some_and(|at| at <= self.call)
            || call.turn < self.turn
    }
}

/// The calls of a run. The clock is the number of calls that have begun.
#[derive(Debug)]
pub struct Ledger {
    calls: Vec<Call>,
    /// For each transaction: when the server acknowledged its commit.
    acknowledged: Vec<Option<usize>>,
    failover: Option<usize>,
    /// For each destination.
    keys: Vec<HashMap<String, Latest>>,
    records: i64,
    resent: i64,
    found: Found,
}

impl Ledger {
    /// Creates an empty ledger. Each of the `destinations` must get every committed message.
    pub fn new(destinations: usize) -> Self {
        Self {
            calls: Vec::new(),
            acknowledged: Vec::new(),
            failover: None,
            keys: (0..destinations).map(|_| HashMap::new()).collect(),
            records: 0,
            resent: 0,
            found: Found::default(),
        }
    }

    /// Returns the number of a new transaction.
    pub fn begin(&mut self) -> usize {
        self.acknowledged.push(None);
        self.acknowledged.len() - 1
    }

    /// Records a call that is about to begin, and returns its number and its messages.
    pub fn call(
        &mut self,
        transaction: usize,
        turn: i64,
        batch: &Batch,
        is_direct: bool,
    ) -> (usize, Vec<Planned>) {
        let (number, count) = (self.calls.len(), batch.count as usize);
        self.calls.push(Call {
            batch: batch.clone(),
            transaction,
            turn,
            is_direct,
            is_committed: false,
            is_excused: false,
            delivered: vec![0; self.keys.len()],
            copies: vec![vec![0; count]; self.keys.len()],
            applied: vec![0; count],
        });
        let messages = (0..count).map(|index| Planned::of(number, index, batch));
        (number, messages.collect())
    }

    /// Records that the server has acknowledged a commit: every later call comes after it.
    pub fn acknowledge(&mut self, transaction: usize) {
        self.acknowledged[transaction] = Some(self.calls.len());
    }

    /// Allows one more copy of the messages so far. A failover starts a new history, so the broker
    /// does not recognize messages that were sent but not settled.
    pub fn note_failover(&mut self) {
        self.failover = Some(self.calls.len());
    }

    /// Records which calls the database has committed.
    pub fn commit(&mut self, calls: &[usize]) {
        for call in &mut self.calls {
            call.is_committed = false;
        }
        for &call in calls {
            self.calls[call].is_committed = true;
        }
    }

    /// Allows the messages of a call to be missing, unless a later one of their key is delivered.
    pub fn excuse(&mut self, call: usize) {
        self.calls[call].is_excused = true;
    }

    /// Adds a finding about a record.
    pub fn report(&mut self, what: &'static str, destination: usize, id: Uuid) {
        self.found.add(what, Some(destination), id);
    }

    /// Judges the next record of a partition in a destination's broker log.
    pub fn deliver(&mut self, destination: usize, record: &Stored<'_>) {
        self.records += 1;
        let id = record.id.unwrap_or(Uuid::max());
        let position = self.find(id);
        let mut report = |what| self.found.add(what, Some(destination), id);
        let Some((number, index)) = position else {
            return report("delivered, and never committed");
        };
        let call = &mut self.calls[number];
        let planned = Planned::of(number, index, &call.batch);
        let key = planned.key.as_deref().map(str::as_bytes);
        if !record.sound || record.size != planned.size || record.key != key {
            report("delivered with another key or body");
        }
        let copies = &mut call.copies[destination][index];
        *copies = copies.saturating_add(1);
        match *copies {
            1 => call.delivered[destination] += 1,
            2 if self.failover.is_some_and(|at| number < at) => return self.resent += 1,
            _ => return report("stored more than once in the log"),
        }
        let Some(key) = planned.key else { return };
        let latest = self.keys[destination].entry(key).or_insert_with(|| Latest {
            partition: record.partition,
            ..Latest::default()
        });
        if latest.partition != record.partition {
            report("of a key that is in several partitions");
        }
        if latest.has_overtaken(id, call, self.acknowledged[call.transaction]) {
            report("delivered after a later message of its key");
        }
        latest.by_transaction.insert(call.transaction, id);
        latest.call = latest.call.max(number);
        latest.turn = latest.turn.max(call.turn);
    }

    /// Records that a consumer has applied a message.
    pub fn apply(&mut self, id: Uuid) {
        match self.find(id) {
            Some((call, index)) => {
                let applied = &mut self.calls[call].applied[index];
                *applied = applied.saturating_add(1);
            }
            None => self.found.add("applied, and never committed", None, id),
        }
    }

    /// Returns the numbers so far.
    pub fn totals(&self) -> Totals {
        let mut totals = Totals {
            records: self.records,
            resent: self.resent,
            ..Totals::default()
        };
        for call in self.calls.iter().filter(|call| call.is_committed) {
            totals.committed += i64::from(call.batch.count);
            totals.direct += i64::from(call.batch.count) * i64::from(call.is_direct);
        }
        totals
    }

    /// Returns how many committed messages a destination's broker log holds.
    pub fn delivered(&self, destination: usize) -> i64 {
        let committed = self.calls.iter().filter(|call| call.is_committed);
        committed.map(|call| call.delivered[destination]).sum()
    }

    /// Returns how many records of a call the broker logs lack.
    pub fn missing(&self, call: usize) -> i64 {
        let call = &self.calls[call];
        let count = i64::from(call.batch.count);
        call.delivered.iter().map(|held| count - held).sum()
    }

    /// Returns everything that is wrong. `consumed` means that consumers ran.
    pub fn findings(&self, consumed: bool) -> Vec<Finding> {
        let mut found = self.found.clone();
        for (number, call) in self.calls.iter().enumerate() {
            for (index, &applied) in call.applied.iter().enumerate() {
                let id = message_id(number, index);
                for (destination, copies) in call.copies.iter().enumerate() {
                    let what = match (call.is_committed, copies[index]) {
                        (true, 0) if self.is_excused(destination, number, index) => continue,
                        (true, 0) => "committed, and not delivered",
                        (false, 1..) => "delivered, and never committed",
                        _ => continue,
                    };
                    found.add(what, Some(destination), id);
                }
                match (call.is_committed, applied) {
                    (true, 0) if consumed => found.add("committed, and not applied", None, id),
                    (true, 2..) => found.add("applied more than once", None, id),
                    (false, 1..) => found.add("applied, and never committed", None, id),
                    _ => {}
                }
            }
        }
        found.0.into_values().collect()
    }

    fn is_excused(&self, destination: usize, number: usize, index: usize) -> bool {
        let call = &self.calls[number];
        let Planned { id, key, .. } = Planned::of(number, index, &call.batch);
        let latest = key.and_then(|key| self.keys[destination].get(&key));
        let acknowledged = self.acknowledged[call.transaction];
        call.is_excused && !latest.is_some_and(|l| l.has_overtaken(id, call, acknowledged))
    }

    fn find(&self, id: Uuid) -> Option<(usize, usize)> {
        let (call, index) = id.as_u64_pair();
        let (call, index) = (call as usize, index.checked_sub(1)? as usize);
        (index < self.calls.get(call)?.applied.len()).then_some((call, index))
    }
}

/// A ledger that the services and the judge share.
#[derive(Clone, Debug)]
pub struct Shared(Arc<Mutex<Ledger>>);

impl Shared {
    /// Shares `ledger`.
    pub fn new(ledger: Ledger) -> Self {
        Self(Arc::new(Mutex::new(ledger)))
    }

    /// Locks it.
    pub fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, Debug, Default)]
struct Found(BTreeMap<(&'static str, Option<usize>), Finding>);

impl Found {
    fn add(&mut self, what: &'static str, destination: Option<usize>, id: Uuid) {
        let finding = self
            .0
            .entry((what, destination))
            .or_insert_with(|| Finding {
                destination,
                count: 0,
                ..Finding::of(what)
            });
        finding.count += 1;
        if finding.count <= SAMPLES {
            finding.first.push(id.to_string());
        }
    }
}
