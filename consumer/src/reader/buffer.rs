//! A bounded buffer for the records of some keys. One worker of `fallback` empties it. With a
//! scheduler, any worker takes its records, which count against it until they have an outcome.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chrono::{DateTime, Utc};
use outbox_core::Record;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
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
pub(crate) struct SharedProgress(Arc<PartitionState>);

struct PartitionState {
    progress: Mutex<Progress>,
    /// Its records in all buffers.
    held: Count,
    revoked: CancellationToken,
}

impl SharedProgress {
    pub(crate) fn new(progress: Progress) -> Self {
        Self(Arc::new(PartitionState {
            progress: Mutex::new(progress),
            held: Count::default(),
            revoked: CancellationToken::new(),
        }))
    }

    /// Held for a few instructions, never across an await.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Progress> {
        self.0
            .progress
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Cancelled when the partition is no longer this process's.
    pub(crate) fn revoked(&self) -> &CancellationToken {
        &self.0.revoked
    }

    /// Returns whether it holds less than one of `parts` of `records`, and of a buffer's bytes.
    pub(crate) fn is_below(&self, records: usize, parts: usize) -> bool {
        let held = &self.0.held;
        held.records() < records.div_ceil(parts) && held.bytes() < limits::QUEUE_BYTES_MAX / parts
    }
}

#[derive(Default)]
struct Count {
    records: AtomicUsize,
    bytes: AtomicUsize,
}

impl Count {
    fn records(&self) -> usize {
        self.records.load(Ordering::Relaxed)
    }

    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Counts a record against its buffer and its partition until it is dropped.
pub(crate) struct Hold {
    usage: Arc<Usage>,
    partition: SharedProgress,
    bytes: usize,
}

impl Hold {
    fn counts(&self) -> [&Count; 2] {
        [&self.usage.held, &self.partition.0.held]
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        for count in self.counts() {
            count.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
            let left = count.records.fetch_sub(1, Ordering::Relaxed) - 1;
            // The reader refills in steps, and at the latest when half of the records are gone.
            if left.is_multiple_of(limits::BATCH_RECORDS) || left.is_power_of_two() {
                self.usage.room.notify_one();
            }
        }
    }
}

/// Creates a buffer for `records` records. `room` is notified when the reader may be able to
/// continue.
pub(crate) fn buffer(records: usize, room: Arc<Notify>) -> (BufferSender, BufferReceiver) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let usage = Arc::new(Usage {
        held: Count::default(),
        stalled: AtomicBool::new(false),
        batch_time: AtomicI64::new(UNUSED),
        room,
    });
    let sender = BufferSender {
        sender,
        capacity: records,
        usage: usage.clone(),
    };
    (sender, BufferReceiver { receiver, usage })
}

/// The worker is idle. This is outside the range of valid timestamps.
const IDLE: i64 = i64::MAX;
/// The worker has never had a record. This is outside that range too.
const UNUSED: i64 = i64::MIN;

struct Usage {
    held: Count,
    stalled: AtomicBool,
    /// The enqueue time of the first record of the worker's batch, in milliseconds since 1970.
    batch_time: AtomicI64,
    room: Arc<Notify>,
}

/// The reader's end.
pub(crate) struct BufferSender {
    sender: mpsc::UnboundedSender<(Item, Hold)>,
    capacity: usize,
    usage: Arc<Usage>,
}

impl BufferSender {
    /// Whether one more record fits. Only the reader adds, so the result holds until it does.
    pub(crate) fn fits(&self, record: &Record) -> bool {
        let bytes = self.usage.held.bytes();
        let fits = bytes == 0 || bytes + bytes_of(record) <= limits::QUEUE_BYTES_MAX;
        fits && self.usage.held.records() < self.capacity
    }

    /// Adds an item that fits, or that is within its partition's share.
    pub(crate) fn push(&self, item: Item) {
        let hold = Hold {
            usage: self.usage.clone(),
            partition: item.progress.clone(),
            bytes: bytes_of(&item.record),
        };
        for count in hold.counts() {
            count.records.fetch_add(1, Ordering::Relaxed);
            count.bytes.fetch_add(hold.bytes, Ordering::Relaxed);
        }
        // It fails only when the worker has ended, and then the whole run ends: the item is read
        // again by the next one.
        let _ = self.sender.send((item, hold));
    }

    /// Whether it is at most half full. Only then does the reader fetch again for a worker that is
    /// behind.
    pub(crate) fn is_half_empty(&self) -> bool {
        self.usage.held.records() <= self.capacity / 2
            && self.usage.held.bytes() <= limits::QUEUE_BYTES_MAX / 2
    }

    /// Returns the enqueue time of the oldest record in its worker's batch, or `None` without a
    /// batch.
    pub(crate) fn waits_since(&self) -> Option<DateTime<Utc>> {
        DateTime::from_timestamp_millis(self.usage.batch_time.load(Ordering::Relaxed))
    }

    /// Whether its worker has had records, and has finished them all.
    pub(crate) fn is_idle(&self) -> bool {
        let idle = self.usage.batch_time.load(Ordering::Relaxed) == IDLE;
        idle && self.usage.held.records() == 0
    }

    /// Whether its worker waits for a retry, so that the reader should continue without it.
    pub(crate) fn is_stalled(&self) -> bool {
        self.usage.stalled.load(Ordering::Relaxed)
    }
}

/// The worker's end.
pub(crate) struct BufferReceiver {
    receiver: mpsc::UnboundedReceiver<(Item, Hold)>,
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
        if let Some((first, _)) = items.first() {
            let enqueued = first.record.timestamp.timestamp_millis();
            self.usage.batch_time.store(enqueued, Ordering::Relaxed);
        }
        let items = items.into_iter().map(|(item, _)| item).collect();
        self.usage.room.notify_one();
        items
    }

    /// The next items, which keep their room. Returns `None` when the reader has ended.
    pub(crate) async fn next_held(&mut self) -> Option<Vec<(Item, Hold)>> {
        let mut items = vec![self.receiver.recv().await?];
        // The reader has this lock while it hands out a fetch, whose records should share batches.
        drop(items[0].0.progress.lock());
        items.extend(std::iter::from_fn(|| self.receiver.try_recv().ok()));
        self.usage.batch_time.store(IDLE, Ordering::Relaxed);
        Some(items)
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
