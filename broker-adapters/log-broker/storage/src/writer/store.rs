//! Commits a frame: writes the segments and the WAL, syncs, and replies.

use std::sync::Arc;

use crate::base::error::{AppendError, DiskError};
use crate::limits::PRODUCERS_MAX;
use crate::segment::write::SegmentWriter;
use crate::tables::PendingCleanup;
use crate::tables::partition::Partition;
use crate::wal::{Entry, FRAME_HEADER_BYTES, WalError};
use crate::writer::Writer;
use crate::writer::group::{Group, write_segments};
use crate::writer::maintenance::Growth;

impl Writer {
    /// Makes the group durable, makes it visible, then replies.
    pub(super) fn commit(&mut self, group: Group) {
        let result = self.store(&group);
        self.shared.note_outcome(&result);
        if let Err(error) = result {
            group.refuse(&error);
            // Records acknowledged without a sync must still be synced, although this frame failed.
            if self.shared.check_writable().is_ok() {
                self.deadlines.wal_grew(self.wal.is_synced());
            }
            return;
        }
        self.notify_readers(&group);
        if group.producers.has_steps() {
            let deadline_ms = self.shared.tables().transactions.next_deadline_ms();
            self.deadlines.transactions_due(deadline_ms);
        }
        self.bound_producers(group.producers.len());
        group.answer();
        self.maintenance.wal_grew(Growth {
            position: self.wal.position(),
            files: self.dirty_files,
        });
        self.deadlines.wal_grew(self.wal.is_synced());
    }

    /// Wakes the readers of the partitions that changed.
    fn notify_readers(&self, group: &Group) {
        self.shared.version.send_modify(|n| *n += 1);
        let watchers = &self.shared.watchers;
        watchers.notify(group.ends.keys());
        for entry in &group.entries {
            match entry {
                Entry::Topic { name, .. } | Entry::TopicDeleted { name, .. } => {
                    watchers.notify_topic(name);
                }
                Entry::Trim {
                    topic, partition, ..
                } => watchers.notify([(topic.clone(), *partition)].iter()),
                _ => {}
            }
        }
    }

    /// Periodically enforces the limit of producers.
    fn bound_producers(&mut self, new: usize) {
        self.producers_since += new;
        if self.producers_since > PRODUCERS_MAX / 8 {
            self.producers_since = 0;
            self.shared.update(|tables| {
                tables.forget_idle_producers(i64::MIN);
                PendingCleanup::default()
            });
        }
    }

    fn store(&mut self, group: &Group) -> Result<(), AppendError> {
        self.shared.check_writable()?;
        if group.entries.is_empty() {
            return self.wal.sync().map_err(|e| self.failure(e));
        }
        if self.maintenance.lacks_room(self.wal.position()) || self.lacks_files(group) {
            // Sync first, so that acknowledged appends do not stay volatile during the checkpoint.
            self.wal.sync().map_err(|e| self.failure(e))?;
            self.maintenance.checkpoint()?;
        }
        let wall_ms = (self.wall_ms)();
        let tables = self.shared.tables();
        // Segments first: if there is no room, nothing of it is in the WAL yet.
        let mut segments = SegmentWriter::new(&*self.shared.storage, &tables);
        let written = write_segments(&mut segments, group);
        let opened = segments.opened;
        // Also when a write failed: whatever got through may have to be synced some day.
        let waiting = self.shared.dirty().note(segments.touched, segments.dirs);
        drop(tables);
        self.dirty_files = waiting;
        if waiting > self.waiting_files_max / 2 {
            self.maintenance.checkpoint_soon();
        }
        let written = written.map_err(|e| self.refusal(e))?;
        let end = self.write_wal(group, wall_ms)?;
        let (shared, files_max) = (&self.shared, self.files_max);
        let pending_cleanup = shared.update(|tables| {
            if opened {
                tables.bound_open_segments(files_max);
            }
            tables.apply(&shared.layout, &group.entries, &written, wall_ms, end)
        });
        self.maintenance.clean_up(pending_cleanup);
        Ok(())
    }

    /// Whether a checkpoint has to close files before those of `group` are opened: where many
    /// partitions get a little each, files are opened faster than they are synced.
    fn lacks_files(&self, group: &Group) -> bool {
        if !group.waits_for_files {
            return false;
        }
        let held = self.shared.dirty().open_files();
        let left = self.waiting_files_max.saturating_sub(held);
        if held == 0 || group.ends.len() <= left {
            return false;
        }
        let tables = self.shared.tables();
        let is_closed = |(topic, number): &&(Arc<str>, u32)| {
            let partition = tables.partition(topic, *number);
            !partition.is_some_and(Partition::is_open)
        };
        group.ends.keys().filter(is_closed).count() > left
    }

    fn write_wal(&mut self, group: &Group, wall_ms: i64) -> Result<u64, AppendError> {
        let mut meta = vec![0; FRAME_HEADER_BYTES];
        for entry in &group.entries {
            entry.write(&mut meta);
        }
        let buffers = group.appends.iter().map(|a| a.buffer.as_slice());
        let data: Vec<&[u8]> = buffers.filter(|b| !b.is_empty()).collect();
        let end = self.wal.commit(&mut meta, &data, wall_ms, group.sync);
        end.map_err(|error| self.failure(error))
    }

    fn failure(&self, error: WalError) -> AppendError {
        match error {
            WalError::Transient(error) => AppendError::transient(error),
            WalError::Fatal(error) => self.shared.fail(&error),
        }
    }

    fn refusal(&self, error: DiskError) -> AppendError {
        if error.is_out_of_files() {
            // A checkpoint closes the files that await it.
            self.maintenance.checkpoint_soon();
        }
        if error.may_pass() {
            AppendError::transient(error)
        } else {
            self.shared.fail(&error)
        }
    }
}
