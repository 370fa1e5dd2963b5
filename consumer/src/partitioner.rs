//! Assigns records to buffers by key. In `fallback`, each worker has one.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};

use outbox_core::Record;

/// Which of `workers` applies `record`: records of one key share a worker, whatever their topic;
/// records without a key are spread evenly. The same record always gets the same worker.
pub(crate) fn worker_of(record: &Record, workers: usize) -> usize {
    match &record.key {
        Some(key) => {
            let mut hasher = DefaultHasher::new();
            key.hash(&mut hasher);
            (hasher.finish() % workers as u64) as usize
        }
        None => record.offset.unsigned_abs() as usize % workers,
    }
}
