//! The bounded buffer between the reader and each worker.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chrono::{DateTime, Utc};
use outbox_core::Record;
use tokio::sync::{Notify, mpsc};
use uuid::Uuid;

use crate::limits;
use crate::reader::progress::Progress;

/// A record on its way to its handler.
#[derive(Clone)]
pub(crate) struct Item {
    pub(crate) record: Arc<Record>,
    /// The id under which it is accepted.
    pub(crate) id: Uuid,
    /// Which handler, by the order in which they were added.
    pub(crate) handler: usize,
    /// Its partition.
    pub(crate) progress: SharedProgress,
}

fn bytes_of(record: &Record) -> usize {
    record.payload.len() + record.key.as_ref().map_or(0, |key| key.len())
}

/// One partition's progress: the reader hands out, the workers finish.
#[derive(Clone)]
pub(crate) struct SharedProgress(Arc<Mutex<Progress>>);

impl SharedProgress {
    pub(crate) fn new(progress: Progress) -> Self {
        Self(Arc::new(Mutex::new(progress)))
    }

    /// Held for a few instructions, never across an await.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Progress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Creates a buffer for `records` records. `room` is notified when the reader may be able to
/// continue.
pub(crate) fn buffer(records: usize, room: Arc<Notify>) -> (BufferSender, BufferReceiver) {
    let (sender, receiver) = mpsc::channel(records);
    let usage = Arc::new(Usage {
        bytes: AtomicUsize::new(0),
        stalled: AtomicBool::new(false),
        batch_time: AtomicI64::new(UNUSED),
        room,
    });
    let sender = BufferSender {
        sender,
        usage: usage.clone(),
    };
    (sender, BufferReceiver { receiver, usage })
}

/// The worker is idle. This is outside the range of valid timestamps.
const IDLE: i64 = i64::MAX;
/// The worker has never had a record. This is outside that range too.
const UNUSED: i64 = i64::MIN;

struct Usage {
    bytes: AtomicUsize,
    stalled: AtomicBool,
    /// The enqueue time of the first record of the worker's batch, in milliseconds since 1970.
    batch_time: AtomicI64,
    room: Arc<Notify>,
}

/// The reader's end.
pub(crate) struct BufferSender {
    sender: mpsc::Sender<Item>,
    usage: Arc<Usage>,
}

impl BufferSender {
    /// Whether one more record fits. Only the reader adds, so the result holds until it does.
    pub(crate) fn fits(&self, record: &Record) -> bool {
        let bytes = self.usage.bytes.load(Ordering::Relaxed);
        let fits = bytes == 0 || bytes + bytes_of(record) <= limits::QUEUE_BYTES_MAX;
        fits && self.sender.capacity() > 0
    }

    /// Adds an item that fits.
    pub(crate) fn push(&self, item: Item) {
        let bytes = bytes_of(&item.record);
        self.usage.bytes.fetch_add(bytes, Ordering::Relaxed);
        // It fails only when the worker has ended, and then the whole run ends: the item is read
        // again by the next one.
        let _ = self.sender.try_send(item);
    }

    /// Whether it is at most half full. Only then does the reader fetch again for a worker that is
    /// behind.
    pub(crate) fn is_half_empty(&self) -> bool {
        self.sender.capacity() >= self.sender.max_capacity().div_ceil(2)
            && self.usage.bytes.load(Ordering::Relaxed) <= limits::QUEUE_BYTES_MAX / 2
    }

    /// Returns the enqueue time of the oldest record in its worker's batch, or `None` without a
    /// batch.
    pub(crate) fn waits_since(&self) -> Option<DateTime<Utc>> {
        DateTime::from_timestamp_millis(self.usage.batch_time.load(Ordering::Relaxed))
    }

    /// Whether its worker has had records, and has finished them all.
    pub(crate) fn is_idle(&self) -> bool {
        let idle = self.usage.batch_time.load(Ordering::Relaxed) == IDLE;
        idle && self.sender.capacity() == self.sender.max_capacity()
    }

    /// Whether its worker waits for a retry, so that the reader should continue without it.
    pub(crate) fn is_stalled(&self) -> bool {
        self.usage.stalled.load(Ordering::Relaxed)
    }
}

/// The worker's end.
pub(crate) struct BufferReceiver {
    receiver: mpsc::Receiver<Item>,
    usage: Arc<Usage>,
}

impl BufferReceiver {
    /// The next items, at least one and at most `max`, in order; none when the reader has ended. A
    /// call marks the previous items as finished. Cancel-safe.
    pub(crate) async fn next(&mut self, max: usize) -> Vec<Item> {
        let mut items = Vec::new();
        if self.usage.batch_time.load(Ordering::Relaxed) != UNUSED {
            self.usage.batch_time.store(IDLE, Ordering::Relaxed);
        }
        self.receiver.recv_many(&mut items, max).await;
        if let Some(first) = items.first() {
            let enqueued = first.record.timestamp.timestamp_millis();
            self.usage.batch_time.store(enqueued, Ordering::Relaxed);
        }
        let bytes = items.iter().map(|item| bytes_of(&item.record)).sum();
        self.usage.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.usage.room.notify_one();
        items
    }

    /// Whether the next items are here already.
    pub(crate) fn has_more(&self) -> bool {
        !self.receiver.is_empty()
    }

    /// Marks this worker as waiting for a retry, until the guard is dropped.
    pub(crate) fn stall(&self) -> Stall {
        self.usage.stalled.store(true, Ordering::Relaxed);
        self.usage.room.notify_one();
        Stall(self.usage.clone())
    }
}

/// While it lives the worker counts as stalled.
pub(crate) struct Stall(Arc<Usage>);

impl Drop for Stall {
    fn drop(&mut self) {
        self.0.stalled.store(false, Ordering::Relaxed);
        self.0.room.notify_one();
    }
}
