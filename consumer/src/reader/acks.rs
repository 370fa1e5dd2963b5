//! Makes the reader commit early for a source that delivers only a window of unacknowledged
//! records. With the regular commits alone, it would deliver one window in each interval.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

use crate::reader::buffer::SharedProgress;

#[derive(Default)]
pub(crate) struct Acks {
    /// This many finished records are worth a commit.
    enough: OnceLock<usize>,
    /// Finished since the last commit began.
    finished: AtomicUsize,
    due: Notify,
}

impl Acks {
    /// The workers have the other three quarters while a commit is under way.
    pub(crate) fn set_window(&self, records: usize) {
        self.enough.get_or_init(|| (records / 4).max(1));
    }

    /// Records that the record at `offset` has an outcome.
    pub(crate) fn finish(&self, progress: &SharedProgress, offset: i64) {
        progress.lock().finish(offset);
        if let Some(&enough) = self.enough.get()
            && self.finished.fetch_add(1, Ordering::AcqRel) + 1 == enough
        {
            self.due.notify_one();
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        let finished = self.finished.load(Ordering::Acquire);
        self.enough.get().is_some_and(|&enough| finished >= enough)
    }

    pub(crate) fn begin_commit(&self) {
        self.finished.store(0, Ordering::Release);
    }

    /// Waits until a commit may be due.
    pub(crate) async fn wait(&self) {
        self.due.notified().await;
    }
}
