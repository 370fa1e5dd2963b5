//! Checkpoints make the WAL's contents durable elsewhere, and release its files.

use std::io::ErrorKind;
use std::sync::PoisonError;

use super::Maintenance;
use crate::base::error::AppendError;
use crate::limits;
use crate::recovery::records::Records;
use crate::recovery::state::State;
use crate::tables::shared::Dirty;
use crate::tables::snapshot::{AT_ONCE, Snapshot, TopicRecord};
use crate::tables::{PendingCleanup, Tables};
use crate::writer::syncing::{sync_files, sync_names};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_log_broker::writer::keeper::checkpoint";

impl Maintenance {
    /// Whether the WAL is as large as it may be. The writer makes a checkpoint itself then, or
    /// waits for the one that is being made: the maintenance thread may be waiting for the writer.
    pub fn lacks_room(&self, position: u64) -> bool {
        position - self.progress().checkpointed >= self.options.wal_bytes_max
    }

    /// Makes everything below the WAL's end durable in segments and state, and releases the WAL
    /// files below it. Does nothing when nothing was appended since the last one.
    pub fn checkpoint(&self) -> Result<(), AppendError> {
        let _one = self
            .checkpointing
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let result = self.checkpoint_now();
        let mut progress = self.progress();
        progress.due = false;
        if let Ok(covered) = &result {
            progress.checkpointed = progress.checkpointed.max(*covered);
        }
        result.map(|_| ())
    }

    fn checkpoint_now(&self) -> Result<u64, AppendError> {
        self.shared.check_writable()?;
        // Take both as of the same frame, so that the dirty files cover every write in the state,
        // and the state refers to no obsolete file.
        let (mut state, mut dirty) = {
            let tables = self.shared.tables();
            let mut progress = self.progress();
            // A rejected frame also leaves files open, and the next frame may need those
            // descriptors.
            let has_files = self.shared.dirty().open_files() > 0;
            if tables.position == progress.checkpointed && !progress.has_closed && !has_files {
                return Ok(tables.position);
            }
            progress.has_closed = false;
            drop(progress);
            let dirty = self.shared.dirty().take_to_sync();
            *tables.snapshot() = Some(Snapshot::default());
            (self.state(&tables), dirty)
        };
        state.topics = self.topics();
        // Producers that were evicted during the snapshot are in none of its partitions.
        state.evicted = Records::Now(self.shared.tables().evicted.clone());
        let synced = sync_files(&dirty);
        // Close these before opening anything, because they may use all of the process's
        // descriptors.
        dirty.files.clear();
        self.shared.dirty().being_synced = 0;
        let (storage, layout) = (&*self.shared.storage, &self.shared.layout);
        if let Err(error) = synced.and_then(|()| sync_names(storage, layout, &dirty)) {
            if error.is_out_of_files() {
                // The open failed, so no sync was attempted and a retry is safe.
                self.shared.dirty().put_back(dirty);
                return Err(AppendError::transient(error));
            }
            // After a failed sync the same call may succeed and mean nothing: the log stops.
            return Err(self.shared.fail(&error));
        }
        match state.save(storage, layout) {
            Ok(bytes) => self.progress().checkpoint_bytes = bytes,
            Err(error) => {
                // The old checkpoint is still valid, and the segments are synced: nothing is lost.
                self.shared.dirty().note_cleanup(PendingCleanup {
                    sealed: dirty.sealed,
                    unneeded: dirty.unneeded,
                    unneeded_dirs: dirty.unneeded_dirs,
                });
                return Err(match error.source.kind() {
                    // The new checkpoint would be unreadable, so it has not replaced the old one.
                    ErrorKind::FileTooLarge | ErrorKind::InvalidData => {
                        AppendError::Checkpoint(error)
                    }
                    _ if error.may_pass() => AppendError::transient(error),
                    _ => self.shared.fail(&error),
                });
            }
        }
        self.tidy(dirty);
        if let Err(error) = self.files.release_below(state.wal_position) {
            tracing::warn!(target: LOGGER, %error, "failed to release old WAL files");
        }
        Ok(state.wal_position)
    }

    /// All topics as of the start of the snapshot. Appends continue meanwhile.
    fn topics(&self) -> Vec<TopicRecord> {
        let copy_step = || {
            let tables = self.shared.tables();
            let mut snapshot = tables.snapshot();
            let all = snapshot.as_mut()?.copy_step(&tables.topics, AT_ONCE);
            if all { snapshot.take() } else { None }
        };
        loop {
            if let Some(snapshot) = copy_step() {
                return snapshot.finish();
            }
        }
    }

    /// The state without its topics.
    fn state(&self, tables: &Tables) -> State {
        let identity = &self.shared.identity;
        let mut state = State::without_topics(
            tables,
            identity.log_id,
            identity.generation,
            identity.wal_file_bytes,
        );
        state.wal_begun |= state.wal_position == self.opened_at;
        state
    }

    /// Saves indexes and removes files. This affects only speed and disk space.
    fn tidy(&self, dirty: Dirty) {
        let storage = &*self.shared.storage;
        for sealed in dirty.sealed {
            if let Some(index) = sealed.index.get()
                && let Err(error) = index.save(storage, &sealed.path)
            {
                tracing::warn!(target: LOGGER, %error, "failed to save a segment index");
            }
        }
        let files = dirty.unneeded.iter().map(|p| (p, storage.remove(p)));
        let dirs = dirty.unneeded_dirs.iter();
        for (path, removed) in files.chain(dirs.map(|p| (p, storage.remove_dir(p)))) {
            let closing = self.progress().closing;
            if closing.is_some_and(|since| since.elapsed() > limits::TIDY_AT_CLOSE_MAX) {
                tracing::info!(
                    target: LOGGER,
                    "the remaining obsolete files will be removed at the next start"
                );
                return;
            }
            match removed {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    tracing::warn!(
                        target: LOGGER,
                        %error,
                        path = %path.display(),
                        "failed to remove an obsolete file; the next start removes it"
                    );
                }
                _ => {}
            }
        }
    }
}
