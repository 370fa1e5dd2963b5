//! Background maintenance: checkpoints, the syncs ahead of them, and retention.

mod checkpoint;

use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use crate::base::error::{AppendError, Context, TransactionError};
use crate::limits;
use crate::log::options::LogOptions;
use crate::tables::PendingCleanup;
use crate::tables::shared::Shared;
use crate::tables::transaction::Step;
use crate::wal::{Entry, WalFiles};
use crate::writer::Request;
use crate::writer::retention::expired;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_log_broker::writer::keeper";

/// When the maintenance thread acts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MaintenanceOptions {
    pub checkpoint_bytes: u64,
    pub wal_bytes_max: u64,
    /// How often retention runs, and the longest time between checkpoints.
    pub interval: Duration,
    pub producer_expiry: Duration,
    pub transactional_id_expiry: Duration,
}

/// Why the maintenance thread wakes up.
#[derive(Debug, PartialEq, Eq)]
enum Due {
    Closed,
    Checkpoint,
    /// Enough was written to check again for segments to sync ahead of the checkpoint.
    SyncAhead,
    /// Everything else.
    Round,
}

impl MaintenanceOptions {
    pub fn of(options: &LogOptions) -> Self {
        Self {
            checkpoint_bytes: options.checkpoint_bytes,
            wal_bytes_max: options.wal_bytes_max,
            interval: options.interval,
            producer_expiry: options.producer_expiry,
            transactional_id_expiry: options.transactional_id_expiry,
        }
    }
}

/// The maintenance thread of one open log.
pub(crate) struct Maintenance {
    shared: Arc<Shared>,
    files: Arc<WalFiles>,
    options: MaintenanceOptions,
    /// Does not keep the writer alive.
    requests: mpsc::WeakSender<Request>,
    /// Where the WAL ended when the log was opened: the file for what comes next was made then.
    opened_at: u64,
    progress: Mutex<Progress>,
    /// Wakes the maintenance thread.
    wake: Condvar,
    /// One checkpoint at a time.
    checkpointing: Mutex<()>,
}

#[derive(Default)]
struct Progress {
    /// Where the WAL ends.
    position: u64,
    /// What the last checkpoint covers.
    checkpointed: u64,
    /// The size of the last checkpoint.
    checkpoint_bytes: u64,
    due: bool,
    /// Segments were closed since then, which the WAL does not record.
    has_closed: bool,
    /// The WAL position of the last check for segments to sync ahead.
    synced_ahead: u64,
    closed: bool,
    /// Since when the log is being closed.
    closing: Option<Instant>,
}

impl Progress {
    /// What is to be done now. The round goes first, and begins with a checkpoint: while writers
    /// keep the disk busy there is always more to sync, and retention would wait until the disk is
    /// full.
    fn next(&self, to_round: Duration) -> Option<Due> {
        if self.closed {
            Some(Due::Closed)
        } else if to_round.is_zero() {
            Some(Due::Round)
        } else if self.due {
            Some(Due::Checkpoint)
        } else {
            self.has_much_to_sync().then_some(Due::SyncAhead)
        }
    }

    fn has_much_to_sync(&self) -> bool {
        self.position - self.synced_ahead >= limits::SYNC_BYTES
    }
}

/// What the writer reports after a frame.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Growth {
    /// Where the WAL ends.
    pub position: u64,
    /// Segments that the next checkpoint has to sync.
    pub files: usize,
}

impl Maintenance {
    pub fn new(
        shared: Arc<Shared>,
        files: Arc<WalFiles>,
        options: MaintenanceOptions,
        requests: mpsc::WeakSender<Request>,
        position: u64,
    ) -> Self {
        let progress = Progress {
            position,
            checkpointed: position,
            synced_ahead: position,
            ..Progress::default()
        };
        Self {
            shared,
            files,
            options,
            requests,
            opened_at: position,
            progress: Mutex::new(progress),
            wake: Condvar::new(),
            checkpointing: Mutex::new(()),
        }
    }

    /// Does what is due until [`Maintenance::close`]: the body of a thread.
    pub fn run(&self) {
        let mut next_round = Instant::now() + self.options.interval;
        loop {
            match self.wait(next_round) {
                Due::Closed => return,
                Due::Checkpoint => self.checkpoint_or_warn(),
                Due::SyncAhead => self.sync_ahead(),
                Due::Round => {
                    next_round = Instant::now() + self.options.interval;
                    self.checkpoint_or_warn();
                    self.round();
                }
            }
        }
    }

    fn checkpoint_or_warn(&self) {
        if let Err(error) = self.checkpoint() {
            tracing::warn!(target: LOGGER, %error, "the checkpoint failed; will retry");
        }
    }

    fn round(&self) {
        let now_ms = crate::wall_ms();
        if let Err(error) = self.retain(now_ms) {
            tracing::warn!(target: LOGGER, %error, "retention failed; will retry");
        }
        // It fails when the log is being closed.
        let _ = self.forget_idle(now_ms);
    }

    /// Aborts the transactions that have timed out as of `now_ms`; returns how many.
    pub fn abort_timed_out(&self, now_ms: i64) -> Result<usize, AppendError> {
        let ids = self.shared.tables().transactions.timed_out(now_ms);
        let count = ids.len();
        for id in ids {
            let (reply, answer) = oneshot::channel();
            let step = Step::TimeOut { id, now_ms };
            self.ask(Request::Step { step, reply })?;
            let answer = answer.blocking_recv().map_err(|_| AppendError::Closed)?;
            // Otherwise it ended in the meantime.
            if let Err(TransactionError::Append(error)) = answer {
                return Err(error);
            }
        }
        Ok(count)
    }

    /// Evicts the producers and transactional ids that have expired at `now_ms`, and closes old
    /// segments.
    pub fn forget_idle(&self, now_ms: i64) -> Result<(), AppendError> {
        let (request, answer) = self.forget(now_ms);
        self.ask(request)?;
        let closed = answer.blocking_recv().map_err(|_| AppendError::Closed)?;
        if closed > 0 {
            // The WAL does not record this, so without a checkpoint a view would miss the next
            // segment files.
            self.progress().has_closed = true;
            self.checkpoint()?;
        }
        Ok(())
    }

    fn forget(&self, now_ms: i64) -> (Request, oneshot::Receiver<usize>) {
        let (reply, answer) = oneshot::channel();
        let before = |expiry: Duration| {
            now_ms.saturating_sub(i64::try_from(expiry.as_millis()).unwrap_or(i64::MAX))
        };
        let request = Request::Forget {
            now_ms,
            producers_ms: before(self.options.producer_expiry),
            transactional_ids_ms: before(self.options.transactional_id_expiry),
            reply,
        };
        (request, answer)
    }

    fn ask(&self, request: Request) -> Result<(), AppendError> {
        let requests = self.requests.upgrade().ok_or(AppendError::Closed)?;
        let sent = requests.blocking_send(request);
        sent.map_err(|_| AppendError::Closed)
    }

    /// Limits the time spent removing files, because the log is about to close.
    pub fn hurry(&self) {
        self.progress().closing.get_or_insert_with(Instant::now);
    }

    /// Ends [`Maintenance::run`].
    pub fn close(&self) {
        self.progress().closed = true;
        self.wake.notify_all();
    }

    /// The writer calls this after each frame.
    pub fn wal_grew(&self, growth: Growth) {
        let mut progress = self.progress();
        progress.position = growth.position;
        // Syncing many files for a little data each would take longer than the data is worth.
        let worth = growth.files as u64 * limits::CHECKPOINT_BYTES_PER_FILE;
        let enough = worth
            .max(progress.checkpoint_bytes)
            .min(self.options.wal_bytes_max / 2)
            .max(self.options.checkpoint_bytes);
        if growth.position - progress.checkpointed >= enough && !progress.due {
            progress.due = true;
            self.wake.notify_one();
        }
        if progress.has_much_to_sync() {
            self.wake.notify_one();
        }
    }

    /// Syncs the most-written segments, so that the next checkpoint has little left to sync.
    /// Syncing everything at once would keep the disk busy and stall appends.
    fn sync_ahead(&self) {
        // A sync error is reported only once, and a concurrent checkpoint must not miss it.
        let _one = self
            .checkpointing
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        {
            let mut progress = self.progress();
            progress.synced_ahead = progress.position;
        }
        let large = self.shared.dirty().take_large();
        for (path, file) in large {
            if let Err(error) = file.sync().during("sync", Path::new(&path)) {
                self.shared.fail(&error);
                return;
            }
        }
    }

    /// Asks for a checkpoint.
    pub fn checkpoint_soon(&self) {
        self.progress().due = true;
        self.wake.notify_one();
    }

    /// Takes note of what an applied frame left to do.
    pub fn clean_up(&self, pending_cleanup: PendingCleanup) {
        self.shared.dirty().note_cleanup(pending_cleanup);
    }

    /// Drops the segments that retention no longer covers at `now_ms`. Returns how many.
    pub fn retain(&self, now_ms: i64) -> Result<usize, AppendError> {
        let (trims, segments) = {
            let tables = self.shared.tables();
            expired(&tables, now_ms)
        };
        if trims.is_empty() {
            return Ok(0);
        }
        // One frame may not have room for all.
        for part in trims.chunks(self.shared.identity.entries_at_once()) {
            let entries = {
                let tables = self.shared.tables();
                let is_there = |(id, _): &&(Uuid, Entry)| tables.names.contains_key(id);
                let left = part.iter().filter(is_there);
                left.map(|(_, trim)| trim.clone()).collect()
            };
            let (reply, answer) = oneshot::channel();
            self.ask(Request::entries(entries, reply))?;
            answer.blocking_recv().map_err(|_| AppendError::Closed)??;
        }
        self.checkpoint()?;
        Ok(segments)
    }

    /// Waits until there is something to do.
    fn wait(&self, next_round: Instant) -> Due {
        let mut progress = self.progress();
        loop {
            let to_round = next_round.saturating_duration_since(Instant::now());
            if let Some(due) = progress.next(to_round) {
                return due;
            }
            let woken = self.wake.wait_timeout(progress, to_round);
            progress = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_has_its_time_however_much_there_is_to_sync() {
        let busy = Progress {
            position: limits::SYNC_BYTES,
            due: true,
            ..Progress::default()
        };
        assert_eq!(busy.next(Duration::from_secs(1)), Some(Due::Checkpoint));
        assert_eq!(busy.next(Duration::ZERO), Some(Due::Round));
    }
}
