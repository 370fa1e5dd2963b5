//! What is known of each transactional id.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::partitions::Partitions;
use super::{TransactionDescription, TransactionState};
use crate::tables::groups::OffsetCommit;
use crate::tables::producer::Producer;
use crate::tables::shares::{Shares, Taken};
use crate::tables::weight;

/// Every transactional id.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// Shared with the running checkpoint, and copied on write.
    by_id: BTreeMap<Arc<str>, Arc<Transaction>>,
    by_producer: HashMap<i64, Arc<str>>,
    /// When each open transaction times out.
    deadlines: BTreeSet<(i64, Arc<str>)>,
    /// The number of ids, and their checkpoint size including open transactions.
    shares: Shares,
    /// How many offsets wait for the ends of all open transactions.
    offset_count: usize,
}

/// One transactional id.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Transaction {
    /// The user that first used the id, if the server identifies users.
    pub owner: Option<Arc<str>>,
    pub producer: Producer,
    /// The previous holder, if it requested the new epoch itself. It may retry that request.
    pub previous: Option<Producer>,
    pub timeout_ms: u32,
    pub state: TransactionState,
    /// When the open transaction began.
    pub started_ms: i64,
    /// When the id was last used.
    pub used_ms: i64,
    pub partitions: Partitions,
    pub groups: BTreeSet<Arc<str>>,
    /// Offsets to be committed at the end.
    offsets: BTreeMap<OffsetKey, OffsetCommit>,
    /// The checkpoint size of the open transaction.
    bytes: usize,
}

/// A snapshot of all transactional ids.
pub(crate) type TransactionsSnapshot = Vec<(Arc<str>, Arc<Transaction>)>;

/// Group, topic and partition.
type OffsetKey = (Arc<str>, Arc<str>, u32);

/// The form of a transactional id in a checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TransactionRecord {
    id: Arc<str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<Arc<str>>,
    /// Producer's id and epoch.
    producer: (i64, i16),
    previous: Option<(i64, i16)>,
    timeout_ms: u32,
    state: char,
    started_ms: i64,
    used_ms: i64,
    partitions: Partitions,
    groups: Vec<Arc<str>>,
    /// Group and commit.
    offsets: Vec<(Arc<str>, OffsetCommit)>,
}

impl TransactionRecord {
    pub fn of(id: &Arc<str>, t: &Transaction) -> Self {
        let offsets = t.offsets.iter();
        Self {
            id: id.clone(),
            owner: t.owner.clone(),
            producer: (t.producer.id, t.producer.epoch),
            previous: t.previous.map(|p| (p.id, p.epoch)),
            timeout_ms: t.timeout_ms,
            state: letter(t.state),
            started_ms: t.started_ms,
            used_ms: t.used_ms,
            partitions: t.partitions.clone(),
            groups: t.groups.iter().cloned().collect(),
            offsets: offsets
                .map(|((group, ..), commit)| (group.clone(), commit.clone()))
                .collect(),
        }
    }
}

impl Transaction {
    fn new(producer: Producer, previous: Option<Producer>, timeout_ms: u32, wall_ms: i64) -> Self {
        Self {
            owner: None,
            producer,
            previous,
            timeout_ms,
            state: TransactionState::Empty,
            started_ms: wall_ms,
            used_ms: wall_ms,
            partitions: Partitions::default(),
            groups: BTreeSet::new(),
            offsets: BTreeMap::new(),
            bytes: 0,
        }
    }

    fn weigh(&self) -> usize {
        let groups = self.groups.iter().map(|group| weight::text(group));
        let offsets = self.offsets.iter();
        let offsets = offsets.map(|((group, ..), c)| weight::offset(group, &c.topic, &c.metadata));
        self.partitions.weigh() + groups.chain(offsets).sum::<usize>()
    }

    /// The usage of the id, including its open transaction.
    fn taken(&self, id: &str) -> Taken {
        let bytes = weight::transactional_id(id, self.owner.as_deref()) + self.bytes;
        Taken { count: 1, bytes }
    }

    pub fn is_ongoing(&self) -> bool {
        self.state == TransactionState::Ongoing
    }

    /// Whether records for this partition belong to it.
    pub fn covers(&self, topic: &str, partition: u32) -> bool {
        self.is_ongoing() && self.partitions.contains(topic, partition)
    }

    /// Whether anything of a topic belongs to it.
    fn concerns(&self, topic: &Arc<str>) -> bool {
        let mut offsets = self.offsets.keys();
        self.partitions.has_topic(topic) || offsets.any(|(_, of, _)| of == topic)
    }

    /// How many offsets wait for the end.
    pub fn offset_count(&self) -> usize {
        self.offsets.len()
    }

    /// When it times out, in ms of wall time.
    pub fn deadline_ms(&self) -> i64 {
        self.started_ms.saturating_add(i64::from(self.timeout_ms))
    }

    fn describe(&self, id: &Arc<str>) -> TransactionDescription {
        TransactionDescription {
            transactional_id: id.clone(),
            producer: self.producer,
            state: self.state,
            timeout_ms: self.timeout_ms,
            started_ms: self.is_ongoing().then_some(self.started_ms),
            partitions: self.partitions.iter().collect(),
        }
    }
}

impl Transactions {
    /// A transactional id.
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.by_id.get(id).map(|transaction| &**transaction)
    }

    /// The transactional id that a producer holds.
    pub fn of_producer(&self, producer_id: i64) -> Option<(&Arc<str>, &Transaction)> {
        let id = self.by_producer.get(&producer_id)?;
        let (id, transaction) = self.by_id.get_key_value(id)?;
        Some((id, transaction))
    }

    /// The number of ids, and their checkpoint size including open transactions.
    pub fn taken(&self) -> Taken {
        self.shares.all()
    }

    /// The usage of one user.
    pub fn taken_by(&self, user: &Arc<str>) -> Taken {
        self.shares.of(Some(user))
    }

    /// The usage of all other users.
    pub fn taken_by_others(&self, user: &Arc<str>) -> Taken {
        self.shares.of_others(user)
    }

    /// How many offsets wait for the ends of all open transactions.
    pub fn offset_count(&self) -> usize {
        self.offset_count
    }

    /// When the next open transaction times out, in ms of wall time.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Every open transaction, by its id.
    pub fn open(&self) -> impl Iterator<Item = (&Arc<str>, &Transaction)> {
        let ids = self.deadlines.iter();
        ids.filter_map(|(_, id)| Some((id, self.get(id)?)))
    }

    /// The offsets of these groups that wait for an open transaction to end: group, topic and
    /// partition.
    pub fn pending_offsets(
        &self,
        groups: &BTreeSet<Arc<str>>,
    ) -> BTreeSet<(Arc<str>, Arc<str>, u32)> {
        let offsets = self.open().flat_map(|(_, open)| open.offsets.keys());
        offsets
            .filter(|(of, ..)| groups.contains(of))
            .cloned()
            .collect()
    }

    /// The open transactions that have timed out.
    pub fn timed_out(&self, now_ms: i64) -> Vec<Arc<str>> {
        let due = self.deadlines.iter().take_while(|(at, _)| *at <= now_ms);
        due.map(|(_, id)| id.clone()).collect()
    }

    /// A producer takes the id, which is `user`'s if it is new.
    pub fn init(
        &mut self,
        id: &Arc<str>,
        producer: Producer,
        previous: Option<Producer>,
        timeout_ms: u32,
        wall_ms: i64,
        user: &Option<Arc<str>>,
    ) {
        let mut new = Transaction::new(producer, previous, timeout_ms, wall_ms);
        match self.by_id.get(id) {
            Some(old) => {
                new.owner = old.owner.clone();
                let less = Taken::bytes(old.bytes);
                self.shares.give_back(old.owner.as_ref(), less);
                self.offset_count -= old.offset_count();
                self.by_producer.remove(&old.producer.id);
                self.deadlines.remove(&(old.deadline_ms(), id.clone()));
            }
            None => {
                new.owner = user.clone();
                self.shares.take(user.as_ref(), new.taken(id));
            }
        }
        self.by_id.insert(id.clone(), Arc::new(new));
        self.by_producer.insert(producer.id, id.clone());
    }

    /// Partitions and groups become part of the open transaction, which may begin with them.
    pub fn add(
        &mut self,
        id: &Arc<str>,
        partitions: &[(Arc<str>, u32)],
        groups: &[Arc<str>],
        wall_ms: i64,
    ) {
        let Some(transaction) = self.by_id.get_mut(id).map(Arc::make_mut) else {
            return;
        };
        transaction.used_ms = wall_ms;
        if !transaction.is_ongoing() {
            transaction.state = TransactionState::Ongoing;
            transaction.started_ms = wall_ms;
            let deadline = transaction.deadline_ms();
            self.deadlines.insert((deadline, id.clone()));
        }
        let before = transaction.bytes;
        for partition in partitions {
            transaction.bytes += transaction.partitions.insert(partition);
        }
        for group in groups {
            if transaction.groups.insert(group.clone()) {
                transaction.bytes += weight::text(group);
            }
        }
        let more = Taken::bytes(transaction.bytes - before);
        self.shares.take(transaction.owner.as_ref(), more);
    }

    /// An offset is to be committed at the end.
    pub fn add_offset(&mut self, id: &str, group: &Arc<str>, commit: &OffsetCommit) {
        if let Some(transaction) = self.by_id.get_mut(id).map(Arc::make_mut) {
            let key = (group.clone(), commit.topic.clone(), commit.partition);
            let weigh = |c: &OffsetCommit| weight::offset(group, &c.topic, &c.metadata);
            let old = transaction.offsets.insert(key, commit.clone());
            self.offset_count += usize::from(old.is_none());
            let (old, new) = (old.as_ref().map_or(0, weigh), weigh(commit));
            transaction.bytes = transaction.bytes + new - old;
            let owner = transaction.owner.as_ref();
            self.shares.take(owner, Taken::bytes(new));
            self.shares.give_back(owner, Taken::bytes(old));
        }
    }

    /// A topic is deleted: nothing of it is part of a transaction any more.
    pub fn forget_topic(&mut self, name: &Arc<str>) {
        // Only open transactions refer to topics.
        for (_, id) in &self.deadlines {
            let Some(transaction) = self.by_id.get_mut(id).filter(|t| t.concerns(name)) else {
                continue;
            };
            let transaction = Arc::make_mut(transaction);
            transaction.partitions.forget_topic(name);
            self.offset_count -= transaction.offset_count();
            transaction.offsets.retain(|(_, topic, _), _| topic != name);
            self.offset_count += transaction.offset_count();
            let left = transaction.weigh();
            let before = std::mem::replace(&mut transaction.bytes, left);
            let less = Taken::bytes(before - left);
            self.shares.give_back(transaction.owner.as_ref(), less);
        }
    }

    /// The transaction has ended. Returns the offsets to be committed.
    pub fn end(
        &mut self,
        id: &Arc<str>,
        epoch: i16,
        commits: bool,
        wall_ms: i64,
    ) -> Vec<(Arc<str>, OffsetCommit)> {
        let Some(transaction) = self.by_id.get_mut(id).map(Arc::make_mut) else {
            return Vec::new();
        };
        self.deadlines
            .remove(&(transaction.deadline_ms(), id.clone()));
        if transaction.producer.epoch != epoch {
            transaction.producer.epoch = epoch;
            transaction.previous = None;
        }
        transaction.used_ms = wall_ms;
        transaction.state = if commits {
            TransactionState::Committed
        } else {
            TransactionState::Aborted
        };
        let less = Taken::bytes(std::mem::take(&mut transaction.bytes));
        self.shares.give_back(transaction.owner.as_ref(), less);
        transaction.partitions.clear();
        transaction.groups.clear();
        let offsets = std::mem::take(&mut transaction.offsets);
        self.offset_count -= offsets.len();
        let counts = offsets.into_iter().filter(|_| commits);
        counts
            .map(|((group, ..), commit)| (group, commit))
            .collect()
    }

    /// Forgets the ids that were last used before `bound_ms` and have nothing open.
    pub fn forget_idle(&mut self, bound_ms: i64) {
        let (by_producer, shares) = (&mut self.by_producer, &mut self.shares);
        self.by_id.retain(|id, transaction| {
            let stays = transaction.is_ongoing() || transaction.used_ms > bound_ms;
            if !stays {
                by_producer.remove(&transaction.producer.id);
                shares.give_back(transaction.owner.as_ref(), transaction.taken(id));
            }
            stays
        });
    }

    /// Every id, in order.
    pub fn describe(&self) -> Vec<TransactionDescription> {
        self.by_id.iter().map(|(id, t)| t.describe(id)).collect()
    }

    /// One id.
    pub fn describe_one(&self, id: &str) -> Option<TransactionDescription> {
        let (id, transaction) = self.by_id.get_key_value(id)?;
        Some(transaction.describe(id))
    }

    /// A snapshot of all ids.
    pub fn snapshot(&self) -> TransactionsSnapshot {
        let all = self.by_id.iter();
        all.map(|(id, transaction)| (id.clone(), transaction.clone()))
            .collect()
    }

    /// Restores from checkpoint records.
    pub fn from_records(records: impl IntoIterator<Item: Borrow<TransactionRecord>>) -> Self {
        let mut all = Self::default();
        let producer = |(id, epoch)| Producer { id, epoch };
        for record in records {
            let r = record.borrow();
            let mut transaction = Transaction::new(
                producer(r.producer),
                r.previous.map(producer),
                r.timeout_ms,
                r.used_ms,
            );
            transaction.owner = r.owner.clone();
            transaction.started_ms = r.started_ms;
            transaction.state = state_of(r.state);
            transaction.partitions = r.partitions.clone();
            transaction.groups = r.groups.iter().cloned().collect();
            if transaction.is_ongoing() {
                all.deadlines
                    .insert((transaction.deadline_ms(), r.id.clone()));
            }
            transaction.bytes = transaction.weigh();
            let taken = transaction.taken(&r.id);
            all.shares.take(transaction.owner.as_ref(), taken);
            all.by_producer.insert(r.producer.0, r.id.clone());
            all.by_id.insert(r.id.clone(), Arc::new(transaction));
            for (group, commit) in &r.offsets {
                all.add_offset(&r.id, group, commit);
            }
        }
        all
    }
}

const LETTERS: [(TransactionState, char); 4] = [
    (TransactionState::Empty, 'e'),
    (TransactionState::Ongoing, 'o'),
    (TransactionState::Committed, 'c'),
    (TransactionState::Aborted, 'a'),
];

fn letter(state: TransactionState) -> char {
    let found = LETTERS.iter().find(|(s, _)| *s == state);
    found.map_or('e', |(_, c)| *c)
}

fn state_of(letter: char) -> TransactionState {
    let found = LETTERS.iter().find(|(_, c)| *c == letter);
    found.map_or(TransactionState::Empty, |(s, _)| *s)
}
