//! The only thread that writes. It collects the queued requests into one frame, syncs it, and
//! replies.
//!
//! There is no timer: the next sync starts when the last one ends, so that a lone append goes at
//! once and many at a time share a sync.

mod ahead;
pub(crate) mod deadlines;
mod group;
pub(crate) mod maintenance;
mod request;
mod retention;
mod store;
pub(crate) mod syncing;

use std::sync::Arc;

use rustix::io::Errno;
use tokio::sync::mpsc;

use crate::base::error::{AppendError, DiskError, TransactionError};
use crate::limits::GROUP_BYTES_MAX;
use crate::tables::PendingCleanup;
use crate::tables::checks::check_owner;
use crate::tables::checks::{check_change, check_compacted, check_trim};
use crate::tables::groups::{check_commit, new_owner};
use crate::tables::partition::Partition;
use crate::tables::producer::Follows;
use crate::tables::publisher::{Judgement, PublisherUpdate};
use crate::tables::shared::Shared;
use crate::tables::shares::{Taken, share_of};
use crate::tables::topic::{Flush, Timestamps};
use crate::tables::transaction::{Limits, Step};
use crate::wal::{Entry, Wal};
use crate::writer::deadlines::Deadlines;
use crate::writer::maintenance::Maintenance;

pub use request::Appended;
pub(crate) use request::{AppendRequest, QueuePermits, Request, Run};

use group::{Answer, Group, Joined, Waiting, markers, stamp, stamp_time};
use request::StepReply;

/// Upper bound of the bytes of an entry with two names, except for a publisher's records.
pub(crate) const ENTRY_BYTES_MAX: usize = 1024;
/// Bytes of a publisher's record in an entry, if it starts a new run.
const SEQUENCE_BYTES_MAX: usize = 24;

/// The writer thread.
pub(crate) struct Writer {
    pub shared: Arc<Shared>,
    pub wal: Wal,
    pub maintenance: Arc<Maintenance>,
    pub deadlines: Arc<Deadlines>,
    /// Wall time in ms.
    pub wall_ms: fn() -> i64,
    /// Longest timeout of a transaction.
    pub timeout_max_ms: u32,
    /// When the log was opened, in ms of wall time.
    pub opened_ms: i64,
    /// An upper bound of the producers added to partitions since their limit was last checked.
    pub producers_since: usize,
    pub requests: mpsc::Receiver<Request>,
    /// Segments that the next checkpoint has to sync.
    pub dirty_files: usize,
    /// Partitions that one frame may append to, unless it is for a single append: each may have to
    /// open its segment.
    pub files_max: usize,
    /// Segments that may wait for the next checkpoint.
    pub waiting_files_max: usize,
}

impl Writer {
    /// Serves requests until every sender is gone.
    pub fn run(mut self) {
        let mut late = None;
        while let Some(mut group) = self.collect(&mut late) {
            if !group.is_empty() {
                self.write_ahead(&mut group, &mut late);
                self.commit(group);
            }
        }
    }

    /// Waits for a request and takes what else waits and fits into one frame. `late` is the one
    /// that has to wait for the next.
    fn collect(&mut self, late: &mut Option<Request>) -> Option<Group> {
        let mut group = Group::default();
        let mut request = match late.take() {
            Some(request) => request,
            None => self.requests.blocking_recv()?,
        };
        loop {
            if let Some(refused) = self.admit(&mut group, request) {
                *late = Some(refused);
                return Some(group);
            }
            // Other appends commit while it is written.
            if self.large_run(&group).is_some() {
                return Some(group);
            }
            match self.requests.try_recv() {
                Ok(next) => request = next,
                Err(_) => return Some(group),
            }
        }
    }

    /// Adds a request to the group, replies to it, or returns it for the next group.
    fn admit(&mut self, group: &mut Group, request: Request) -> Option<Request> {
        let limit = self.wal.body_max().min(GROUP_BYTES_MAX);
        match request {
            Request::Append(append) => self.admit_append(group, append, limit),
            Request::Flush => {
                group.sync = true;
                None
            }
            Request::Step { step, reply } => self.admit_step(group, step, reply, limit),
            forget @ Request::Forget { .. } if !group.is_empty() => Some(forget),
            Request::Forget {
                now_ms,
                producers_ms,
                transactional_ids_ms,
                reply,
            } => {
                let old = self.shared.tables().old_segments(now_ms);
                self.shared.update(|tables| {
                    for (topic, partition) in &old {
                        tables.change(topic, *partition, Partition::close_last);
                    }
                    tables.transactions.forget_idle(transactional_ids_ms);
                    tables.forget_idle_producers(producers_ms);
                    PendingCleanup::default()
                });
                let _ = reply.send(old.len());
                None
            }
            Request::Entries {
                entries,
                bytes,
                reply,
            } => {
                // A trim may remove the segment that an append of the same frame was written to.
                let moves = |e: &Entry| matches!(e, Entry::Trim { .. } | Entry::Compacted { .. });
                let alone = entries.iter().any(moves);
                if !group.is_empty() && (alone || group.bytes + bytes > limit) {
                    return Some(Request::Entries {
                        entries,
                        bytes,
                        reply,
                    });
                }
                let reply = Waiting::Entries(reply);
                match self.check_entries(&entries, bytes, limit) {
                    Err(error) => reply.answer(Err(error)),
                    Ok(()) => {
                        group.bytes += if alone { limit } else { bytes };
                        group.entries.extend(entries);
                        group.others.push(reply);
                        group.sync = true;
                    }
                }
                None
            }
            expire @ Request::ExpireGroups { .. } if !group.is_empty() => Some(expire),
            Request::ExpireGroups {
                mut groups,
                before_ms,
                reply,
            } => {
                let tables = self.shared.tables();
                groups.retain(|group| tables.groups.is_idle(group, before_ms));
                drop(tables);
                let forgotten = |group| Entry::GroupForgotten { group, of: None };
                let entries = groups.into_iter().map(forgotten).collect();
                self.admit(group, Request::entries(entries, reply))
            }
            Request::Topic { entry, new, reply } => {
                // It gets its own frame, so that later requests are checked after it is applied.
                if !group.is_empty() {
                    return Some(Request::Topic { entry, new, reply });
                }
                match check_change(&self.shared.tables(), &entry, new) {
                    Err(error) => drop(reply.send(Err(error))),
                    Ok(()) => {
                        group.bytes += limit;
                        group.entries.push(entry);
                        group.sync = true;
                        group.others.push(Waiting::Topic(reply));
                    }
                }
                None
            }
        }
    }

    /// Checks that entries fit in a frame, and that their partitions exist.
    fn check_entries(
        &self,
        entries: &[Entry],
        bytes: usize,
        limit: usize,
    ) -> Result<(), AppendError> {
        if bytes > limit {
            return Err(AppendError::TooLarge { bytes, limit });
        }
        let tables = self.shared.tables();
        let user = new_owner(entries);
        for entry in entries {
            match entry {
                Entry::Commit { group, commit } => check_commit(&tables, user, group, commit)?,
                Entry::Trim {
                    topic,
                    partition,
                    start_offset,
                } => check_trim(&tables, topic, *partition, *start_offset)?,
                Entry::Compacted { .. } => check_compacted(&tables, entry)?,
                Entry::Note { key, text } => tables.notes.check(key, text.as_ref())?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Takes a step of a producer into the group: markers, then entries.
    fn admit_step(
        &self,
        group: &mut Group,
        step: Step,
        reply: StepReply,
        limit: usize,
    ) -> Option<Request> {
        let (decided, next_id) = {
            let tables = self.shared.tables();
            if group.producers.must_wait(&tables, &step) {
                return Some(Request::Step { step, reply });
            }
            let limits = Limits {
                next_id: group.producers.next_id(&tables, &step),
                frame_bytes: limit,
                timeout_max_ms: self.timeout_max_ms,
                opened_ms: self.opened_ms,
            };
            let writable = self.shared.check_writable().map_err(TransactionError::from);
            let decided = writable.and_then(|()| step.decide(&tables, &limits));
            (decided, limits.next_id)
        };
        let decision = match decided {
            Ok(decision) if !decision.entries.is_empty() => decision,
            done => {
                let _ = reply.send(done.map(|d| d.producer));
                return None;
            }
        };
        let (buffer, runs) = markers(&decision, (self.wall_ms)());
        let bytes = decision.frame_bytes(buffer.len());
        if group.bytes + bytes > limit && !group.is_empty() {
            return Some(Request::Step { step, reply });
        }
        if bytes > limit {
            let _ = reply.send(Err(AppendError::TooLarge { bytes, limit }.into()));
            return None;
        }
        group.bytes += bytes;
        let gives_id = decision.producer.id == next_id;
        group.producers.note_step(&step, gives_id);
        // Also when all its markers are for topics that are not synced.
        group.sync = true;
        let answer = Answer::Step(reply, decision.producer);
        self.join(group, buffer, runs, answer);
        group.entries.extend(decision.entries);
        None
    }

    fn admit_append(
        &mut self,
        group: &mut Group,
        append: AppendRequest,
        limit: usize,
    ) -> Option<Request> {
        // Duplicates can be detected only once the earlier publication is durable.
        let publication = append.publication.as_ref();
        if publication.is_some_and(|p| self.must_wait(group, &p.publisher)) {
            return Some(Request::Append(append));
        }
        if group.ends.len() >= self.files_max {
            return Some(Request::Append(append));
        }
        let checked = self.check(&append).and_then(|()| self.check_files(&append));
        if let Err(error) = checked {
            let _ = append.reply.send(Err(error));
            return None;
        }
        match self.follows(group, &append) {
            Follows::Yes => {}
            Follows::Later => return Some(Request::Append(append)),
            Follows::Stored { first_offset } => {
                let _ = append.reply.send(Ok(Appended {
                    buffer: append.buffer,
                    first_offsets: vec![first_offset],
                    duplicate: true,
                }));
                return None;
            }
            Follows::No(error) => {
                let _ = append.reply.send(Err(error));
                return None;
            }
        }
        let update = publication.map(PublisherUpdate::of);
        let records = update.as_ref().map_or(0, |u| u.stored.len());
        let entries = append.runs.len() + 1 + usize::from(append.user.is_some());
        let bytes = append.buffer.len() + entries * ENTRY_BYTES_MAX + records * SEQUENCE_BYTES_MAX;
        // A large append goes after the small ones, so that they do not wait for it.
        let is_large = self.is_large(&append.buffer);
        if !group.is_empty() && (is_large || group.bytes + bytes > limit) {
            return Some(Request::Append(append));
        }
        if bytes > limit {
            let _ = append
                .reply
                .send(Err(AppendError::TooLarge { bytes, limit }));
            return None;
        }
        group.bytes += bytes;
        group.waits_for_files |= append.user.is_none();
        let (id, user) = (append.publication.map(|p| p.publisher), append.user);
        let answer = Answer::Append(append.reply, append.place);
        self.join(group, append.buffer, append.runs, answer);
        if let (Some(id), Some(update)) = (id, update) {
            group.publishers.insert(id.clone());
            if let Some(user) = user
                && !self.shared.tables().owners.contains_key(&id)
            {
                let id = id.clone();
                group.entries.push(Entry::PublisherOwner { id, user });
            }
            group.entries.push(Entry::Publisher { id, update });
        }
        None
    }

    /// Whether a publisher must wait for the next frame: what it has in this one is not durable
    /// yet. New ones come one at a time, so that they can be counted.
    fn must_wait(&self, group: &Group, publisher: &Arc<str>) -> bool {
        let tables = self.shared.tables();
        let is_new = |id: &Arc<str>| !tables.publishers.contains_key(id);
        group.publishers.contains(publisher)
            || (is_new(publisher) && group.publishers.iter().any(is_new))
    }

    /// Whether an append is the next of its producer, if it has one.
    fn follows(&self, group: &Group, append: &AppendRequest) -> Follows {
        let batch = append
            .runs
            .iter()
            .find_map(|run| Some((run, run.producer?)));
        batch.map_or(Follows::Yes, |(run, batch)| {
            let tables = self.shared.tables();
            let (topic, partition) = (&run.topic, run.partition);
            group.producers.judge(&tables, topic, partition, &batch)
        })
    }

    /// Checks that an append's partitions exist, its epoch is current, and it has no duplicates.
    fn check(&self, append: &AppendRequest) -> Result<(), AppendError> {
        self.shared.check_writable()?;
        let tables = self.shared.tables();
        for run in &append.runs {
            if tables.partition(&run.topic, run.partition).is_none() {
                return Err(AppendError::Unknown {
                    topic: run.topic.clone(),
                    partition: run.partition,
                });
            }
        }
        let Some(publication) = &append.publication else {
            return Ok(());
        };
        check_owner(&tables, append.user.as_ref(), &publication.publisher)?;
        let Some(publisher) = tables.publishers.get(&publication.publisher) else {
            return Ok(());
        };
        if publication.epoch < publisher.epoch() {
            return Err(AppendError::Fenced {
                publisher: publication.publisher.clone(),
                epoch: publication.epoch,
                newer: publisher.epoch(),
            });
        }
        match publisher.judge(publication) {
            Judgement::New => Ok(()),
            Judgement::Duplicates(indexes) => Err(AppendError::Duplicates { indexes }),
            Judgement::Forked(seq) => Err(AppendError::Forked {
                publisher: publication.publisher.clone(),
                seq,
            }),
        }
    }

    /// Checks that the user may open the files that this append needs. Until the next checkpoint, a
    /// user gets half of what others have left. Rejected clients retry, and appends to open files
    /// are unaffected.
    fn check_files(&self, append: &AppendRequest) -> Result<(), AppendError> {
        let Some(user) = &append.user else {
            return Ok(());
        };
        let tables = self.shared.tables();
        let is_closed = |run: &&Run| {
            let partition = tables.partition(&run.topic, run.partition);
            !partition.is_some_and(Partition::is_open)
        };
        let count = append.runs.iter().filter(is_closed).count();
        if count == 0 {
            return Ok(());
        }
        let (most, mut dirty) = (self.waiting_files_max, self.shared.dirty());
        let (own, others) = (
            dirty.opened.of(Some(user)).count,
            dirty.opened.of_others(user).count,
        );
        // A user without open files may open any number, so every append eventually succeeds.
        let may = own == 0 || own + count <= share_of(most, others, 2);
        if may && dirty.files.len() < most {
            dirty.opened.take(Some(user), Taken { count, bytes: 0 });
            return Ok(());
        }
        drop(dirty);
        self.maintenance.checkpoint_soon();
        let error = std::io::Error::from_raw_os_error(Errno::MFILE.raw_os_error());
        let dir = &self.shared.layout.dir;
        Err(AppendError::transient(DiskError::new(
            "open another file in",
            dir,
            error,
        )))
    }

    /// Gives batches their offsets and their entries.
    fn join(&self, group: &mut Group, mut buffer: Vec<u8>, runs: Vec<Run>, answer: Answer) {
        let tables = self.shared.tables();
        let mut first_offsets = Vec::with_capacity(runs.len());
        let mut at = 0;
        group.sync |= runs.is_empty();
        for run in &runs {
            let data = &mut buffer[at..at + run.bytes];
            let options = tables.topics.get(&run.topic).map(|t| &t.options);
            group.sync |= options.is_none_or(|o| o.flush == Flush::Sync);
            if options.is_some_and(|o| o.timestamps == Timestamps::Append) {
                stamp_time(data, (self.wall_ms)());
            }
            let durable = || {
                tables
                    .partition(&run.topic, run.partition)
                    .map_or(0, |p| p.end)
            };
            let end = group.ends.entry((run.topic.clone(), run.partition));
            let end = end.or_insert_with(durable);
            first_offsets.push(*end);
            stamp(data, *end);
            if let Some(batch) = &run.producer {
                let (topic, partition) = (&run.topic, run.partition);
                group.producers.note(&tables, topic, partition, batch, *end);
            }
            group.entries.push(Entry::Append {
                topic: run.topic.clone(),
                partition: run.partition,
                first_offset: *end,
                data_len: run.bytes as u32,
            });
            *end += run.records;
            at += run.bytes;
        }
        group.appends.push(Joined {
            buffer,
            runs,
            first_offsets,
            answer,
        });
    }
}
