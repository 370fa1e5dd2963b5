//! Everything the log knows, in memory: what is durable, and nothing else.

pub(crate) mod checks;
pub(crate) mod counts;
pub(crate) mod groups;
pub(crate) mod notes;
pub(crate) mod offsets;
pub(crate) mod partition;
pub(crate) mod producer;
pub(crate) mod publisher;
pub(crate) mod sharded_map;
pub(crate) mod shared;
pub(crate) mod shares;
pub(crate) mod snapshot;
pub(crate) mod topic;
pub(crate) mod transaction;
pub(crate) mod weight;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use uuid::Uuid;

use crate::base::layout::Layout;
use crate::base::storage::File;
use crate::limits::{PRODUCERS_MAX, PUBLISHERS_RECORDS_MAX, SEGMENTS_MAX};
use crate::tables::counts::Counts;
use crate::tables::groups::{CommittedOffset, OffsetCommit};
use crate::tables::notes::Notes;
use crate::tables::offsets::Offsets;
use crate::tables::partition::{Partition, SealedIndex};
use crate::tables::producer::{Aborts, Bounds, Evicted, Producer, ProducerIds};
use crate::tables::publisher::{Publisher, bound_memories};
use crate::tables::snapshot::Snapshot;
use crate::tables::topic::TopicOptions;
use crate::tables::transaction::Transactions;
use crate::wal::Entry;

/// Topics, groups and publishers as of the end of the last frame applied.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub topics: BTreeMap<Arc<str>, Topic>,
    /// The names of all topics, by id.
    pub names: HashMap<Uuid, Arc<str>>,
    pub groups: Offsets,
    pub publishers: BTreeMap<Arc<str>, Publisher>,
    /// The user whom each publisher belongs to; none for those of this process.
    pub owners: BTreeMap<Arc<str>, Arc<str>>,
    /// What a server keeps here.
    pub notes: Notes,
    pub producer_ids: ProducerIds,
    /// The producers that have appended to any partition. The next maintenance round removes those
    /// that every partition has evicted.
    pub producers: HashSet<i64>,
    /// The producers that a partition has evicted. Shared with the running checkpoint.
    pub evicted: Arc<Evicted>,
    pub transactions: Transactions,
    pub aborts: Aborts,
    /// The totals of all partitions.
    pub counts: Counts,
    /// The partitions whose segments are open, in the order in which they were opened.
    pub opened: VecDeque<(Arc<str>, u32)>,
    /// The earliest WAL position of the next frame.
    pub position: u64,
    /// The snapshot of the topics for the running checkpoint.
    pub snapshot: Mutex<Option<Snapshot>>,
}

/// One topic.
#[derive(Debug)]
pub(crate) struct Topic {
    /// Distinguishes it from an earlier topic with the same name.
    pub id: Uuid,
    /// Its directory.
    pub dir: PathBuf,
    pub options: TopicOptions,
    pub partitions: Vec<Partition>,
}

/// A run of batches that was written to a segment file: the second half of an append.
pub(crate) struct Written<'a> {
    /// Base offset of the segment.
    pub base: i64,
    pub file: Arc<dyn File>,
    pub data: &'a [u8],
}

/// What is left to do after a frame was applied.
#[derive(Default)]
pub(crate) struct PendingCleanup {
    /// Indexes to be saved.
    pub sealed: Vec<SealedIndex>,
    /// Files that nothing refers to any more.
    pub unneeded: Vec<PathBuf>,
    /// Directories that are empty when those are gone, the inner ones first.
    pub unneeded_dirs: Vec<PathBuf>,
}

/// The snapshot in progress, if any.
fn snapshot(of: &mut Mutex<Option<Snapshot>>) -> Option<&mut Snapshot> {
    let snapshot = of.get_mut().unwrap_or_else(PoisonError::into_inner);
    snapshot.as_mut()
}

impl Topic {
    /// A topic without records.
    pub fn new(layout: &Layout, name: &str, id: Uuid, options: TopicOptions) -> Self {
        let mut topic = Self {
            id,
            dir: layout.topic(name, id),
            options: TopicOptions::default(),
            partitions: Vec::new(),
        };
        topic.set(options);
        topic
    }

    /// Gives it new options, and the partitions that it lacks. It never loses one.
    fn set(&mut self, options: TopicOptions) {
        let (held, wanted) = (self.partitions.len() as u32, options.partitions);
        // There can be very many, and more are seldom added.
        self.partitions
            .reserve_exact(wanted.saturating_sub(held) as usize);
        self.partitions.extend((held..wanted).map(|n| Partition {
            dir: self.dir.join(n.to_string()),
            ..Partition::default()
        }));
        self.options = TopicOptions {
            partitions: held.max(wanted),
            ..options
        };
    }
}

impl Tables {
    /// Locks the snapshot in progress, for the thread that takes it.
    pub fn snapshot(&self) -> MutexGuard<'_, Option<Snapshot>> {
        self.snapshot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A partition.
    pub fn partition(&self, topic: &str, partition: u32) -> Option<&Partition> {
        self.topics.get(topic)?.partitions.get(partition as usize)
    }

    /// Whether a producer that a partition does not know was evicted rather than new: it expired
    /// there or everywhere, its id is not from this log, or its topic was deleted.
    pub fn has_forgotten(&self, topic: &str, partition: u32, producer: Producer) -> bool {
        let id = producer.id;
        let is_known = self.producer_ids.is_recent(id) || self.producers.contains(&id);
        !is_known || self.evicted.has(topic, partition, producer)
    }

    /// Evicts the producers that have been idle since `bound_ms`. If too many remain, evicts more,
    /// starting with the owner that has the most.
    pub fn forget_idle_producers(&mut self, bound_ms: i64) {
        let partitions = || self.topics.values().flat_map(|t| &t.partitions);
        let count: usize = partitions().map(|p| p.producers.len()).sum();
        let mut bounds = Bounds::default();
        if count > PRODUCERS_MAX {
            let idle = partitions().flat_map(|p| p.producers.idle_since());
            // An eighth more than needed, so that this is rare.
            bounds = Bounds::new(idle, count - PRODUCERS_MAX + PRODUCERS_MAX / 8);
        }
        self.producer_ids.forget(bound_ms);
        self.producers.clear();
        let evicted = Arc::make_mut(&mut self.evicted);
        for (name, topic) in &mut self.topics {
            for (number, partition) in (0..).zip(&mut topic.partitions) {
                let producers = &mut partition.producers;
                producers.forget_idle(bound_ms, &bounds, |producer, appended_ms| {
                    evicted.note(name, number, producer, appended_ms);
                });
                self.producers.extend(producers.ids());
            }
        }
        let partitions = self.topics.values().flat_map(|t| &t.partitions);
        let aborted = partitions.map(|p| p.producers.aborted());
        self.aborts.count(self.counts.aborted, aborted);
        evicted.bound(|id| self.producer_ids.is_recent(id) || self.producers.contains(&id));
    }

    /// The partitions whose active segment is old enough to roll. Retention removes whole segments,
    /// so one that never rolled would stay forever.
    pub fn old_segments(&self, now_ms: i64) -> Vec<(Arc<str>, u32)> {
        let mut old = Vec::new();
        if self.counts.segments >= SEGMENTS_MAX {
            return old;
        }
        for (name, topic) in &self.topics {
            let Some(age_ms) = topic.options.segment_age_ms() else {
                continue;
            };
            let bound_ms = now_ms.saturating_sub_unsigned(age_ms);
            let partitions = topic.partitions.iter().enumerate();
            let partitions = partitions.filter(|(_, p)| p.is_old(bound_ms));
            old.extend(partitions.map(|(number, _)| (name.clone(), number as u32)));
        }
        old
    }

    /// Changes a partition, if it is there, and keeps count.
    pub fn change<R>(
        &mut self,
        topic: &Arc<str>,
        partition: u32,
        change: impl FnOnce(&mut Partition) -> R,
    ) -> Option<R> {
        let (name, number) = (topic, partition);
        let topic = self.topics.get_mut(topic)?;
        let partition = topic.partitions.get_mut(partition as usize)?;
        if let Some(snapshot) = snapshot(&mut self.snapshot) {
            snapshot.keep(name, number, partition);
        }
        let before = Counts::of(partition);
        let result = change(partition);
        let after = Counts::of(partition);
        self.counts.note(before, after);
        // The latest are at the end.
        let aborted = partition.producers.aborted();
        self.aborts
            .note(&aborted[before.aborted.min(aborted.len())..]);
        if after.open > before.open {
            self.opened.push_back((name.clone(), number));
        }
        Some(result)
    }

    /// Adds an existing topic.
    pub fn add_topic(&mut self, name: Arc<str>, topic: Topic) {
        for partition in &topic.partitions {
            self.counts.note(Counts::default(), Counts::of(partition));
            self.aborts.note(partition.producers.aborted());
            self.producers.extend(partition.producers.ids());
        }
        self.names.insert(topic.id, name.clone());
        self.topics.insert(name, topic);
    }

    /// Closes the segments that were opened first, while there are too many.
    pub fn bound_open_segments(&mut self, limit: usize) {
        if self.opened.len() > 2 * limit {
            // The list still has partitions that were emptied or deleted since.
            let mut seen = HashSet::new();
            let mut opened = std::mem::take(&mut self.opened);
            opened.retain(|of| {
                self.partition(&of.0, of.1).is_some_and(Partition::is_open)
                    && seen.insert(of.clone())
            });
            self.opened = opened;
        }
        while self.counts.open > limit
            && let Some((topic, partition)) = self.opened.pop_front()
        {
            self.change(&topic, partition, Partition::close_idle);
        }
    }

    /// Applies a frame that is durable. `written` has one item for each append entry, in order.
    pub fn apply(
        &mut self,
        layout: &Layout,
        entries: &[Entry],
        written: &[Written<'_>],
        wall_ms: i64,
        end: u64,
    ) -> PendingCleanup {
        let mut pending_cleanup = PendingCleanup::default();
        let mut written = written.iter();
        for entry in entries {
            match entry {
                Entry::Append {
                    topic, partition, ..
                } => {
                    if let Some(w) = written.next() {
                        let changed = self.change(topic, *partition, |p| {
                            let sealed = p.extend(w.base, &w.file, w.data, wall_ms);
                            (sealed, p.producers.take_newcomers())
                        });
                        if let Some((sealed, newcomers)) = changed {
                            pending_cleanup.sealed.extend(sealed);
                            self.producers.extend(newcomers);
                        }
                    }
                }
                Entry::Topic { name, id, options } => self.set_topic(layout, name, *id, options),
                Entry::TopicDeleted { name, id } => {
                    self.delete_topic(name, *id, &mut pending_cleanup)
                }
                Entry::Commit { group, commit } => self.commit(group, commit, wall_ms),
                Entry::Compacted {
                    topic,
                    id,
                    partition,
                    segment,
                } => {
                    if self.topics.get(topic).is_some_and(|t| t.id == *id) {
                        let files = self.change(topic, *partition, |p| p.compact(segment));
                        pending_cleanup.unneeded.extend(files.into_iter().flatten());
                    }
                }
                Entry::Note { key, text } => self.notes.set(key, text.as_ref()),
                Entry::GroupOwner { group, user } => self.groups.own(group, user),
                Entry::GroupForgotten { group, of } => self.groups.forget(group, of.as_ref()),
                Entry::Publisher { id, update } => {
                    let publisher = self.publishers.entry(id.clone()).or_default();
                    publisher.apply(update, end);
                    let (publishers, owners) = (&mut self.publishers, &self.owners);
                    bound_memories(publishers, owners, end, PUBLISHERS_RECORDS_MAX);
                }
                Entry::PublisherOwner { id, user } => {
                    self.owners.insert(id.clone(), user.clone());
                }
                Entry::PublisherReleased { id, remembers } => self.release(id, *remembers),
                Entry::ProducerId { .. }
                | Entry::TransactionInit { .. }
                | Entry::TransactionAdd { .. }
                | Entry::TransactionOffset { .. }
                | Entry::TransactionEnd { .. } => self.apply_transaction(entry, wall_ms),
                Entry::Trim {
                    topic,
                    partition,
                    start_offset,
                } => {
                    let files = self.change(topic, *partition, |p| p.trim(*start_offset));
                    pending_cleanup.unneeded.extend(files.into_iter().flatten());
                }
            }
        }
        self.position = end;
        pending_cleanup
    }

    fn set_topic(&mut self, layout: &Layout, name: &Arc<str>, id: Uuid, options: &TopicOptions) {
        if let Some(snapshot) = snapshot(&mut self.snapshot) {
            snapshot.keep_topic(name, self.topics.get(name));
        }
        match self.topics.get_mut(name) {
            Some(topic) => topic.set(options.clone()),
            None => {
                let topic = Topic::new(layout, name, id, options.clone());
                self.add_topic(name.clone(), topic);
            }
        }
    }

    fn delete_topic(&mut self, name: &Arc<str>, id: Uuid, pending_cleanup: &mut PendingCleanup) {
        if self.topics.get(name).is_none_or(|t| t.id != id) {
            return;
        }
        if let Some(snapshot) = snapshot(&mut self.snapshot) {
            snapshot.keep_topic(name, self.topics.get(name));
        }
        let Some(mut topic) = self.topics.remove(name) else {
            return;
        };
        self.names.remove(&id);
        let evicted = Arc::make_mut(&mut self.evicted);
        for (number, partition) in (0..).zip(&mut topic.partitions) {
            self.counts.note(Counts::of(partition), Counts::default());
            for known in partition.producers.describe() {
                evicted.note(name, number, known.producer, known.appended_ms);
            }
            pending_cleanup.unneeded.extend(partition.trim(i64::MAX));
            pending_cleanup.unneeded_dirs.push(partition.dir.clone());
        }
        pending_cleanup.unneeded_dirs.push(topic.dir);
        self.transactions.forget_topic(name);
        self.groups.forget_topic(name);
    }

    fn release(&mut self, publisher: &Arc<str>, remembers: bool) {
        self.owners.remove(publisher);
        match self.publishers.get_mut(publisher) {
            Some(held) if remembers => held.release(),
            _ => drop(self.publishers.remove(publisher)),
        }
    }

    fn commit(&mut self, group: &Arc<str>, commit: &OffsetCommit, wall_ms: i64) {
        let offset = CommittedOffset::of(commit, wall_ms);
        self.set_offset(group, &commit.topic, commit.partition, offset);
    }

    /// Sets a group's offset for a partition. All offsets of a topic share one copy of its name,
    /// which can be larger than an offset.
    pub fn set_offset(
        &mut self,
        group: &Arc<str>,
        topic: &Arc<str>,
        partition: u32,
        offset: CommittedOffset,
    ) {
        let held = self.topics.get_key_value(topic).map(|(name, _)| name);
        let key = (held.unwrap_or(topic).clone(), partition);
        self.groups.set(group, key, offset);
    }

    fn apply_transaction(&mut self, entry: &Entry, wall_ms: i64) {
        match entry {
            Entry::ProducerId { id } => self.producer_ids.give(*id, wall_ms),
            Entry::TransactionInit {
                id,
                producer,
                previous,
                timeout_ms,
                user,
            } => {
                self.producer_ids.give(producer.id, wall_ms);
                self.transactions
                    .init(id, *producer, *previous, *timeout_ms, wall_ms, user);
            }
            Entry::TransactionAdd {
                id,
                partitions,
                groups,
            } => self.transactions.add(id, partitions, groups, wall_ms),
            Entry::TransactionOffset { id, group, commit } => {
                self.transactions.add_offset(id, group, commit);
            }
            Entry::TransactionEnd { id, epoch, commits } => {
                let owner = self.transactions.get(id).and_then(|t| t.owner.clone());
                for (group, commit) in self.transactions.end(id, *epoch, *commits, wall_ms) {
                    if let Some(user) = &owner {
                        self.groups.own(&group, user);
                    }
                    self.commit(&group, &commit, wall_ms);
                }
            }
            _ => {}
        }
    }
}
