//! How far this process has read each store's positions.
//!
//! A store begins a session at every wake, with any instance of the adapter. Its bookmark takes
//! about 150 bytes, and saves reading up to 40 MB again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use outbox_core::Fence;
use rdkafka::Offset;
use uuid::Uuid;

use super::positions::Summary;

/// Beyond this, a new bookmark evicts an arbitrary one.
const BOOKMARKS_MAX: usize = 100_000;

/// A topic's ID, which no other cluster or re-created topic has, and a store's incarnation.
type Key = (Uuid, Arc<str>);

static BOOKMARKS: Mutex<BTreeMap<Key, Bookmark>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy)]
pub(super) struct Bookmark {
    pub next: Offset,
    /// Covers every position before `next`.
    pub summary: Summary,
}

pub(super) fn get(topic_id: Uuid, fence: &Fence) -> Option<Bookmark> {
    let all = BOOKMARKS.lock().unwrap_or_else(PoisonError::into_inner);
    all.get(&(topic_id, fence.incarnation.clone())).copied()
}

/// Does nothing for a topic without an ID, as before Kafka 2.8.
pub(super) fn set(topic_id: Uuid, fence: &Fence, bookmark: Bookmark) {
    if topic_id.is_nil() {
        return;
    }
    let mut all = BOOKMARKS.lock().unwrap_or_else(PoisonError::into_inner);
    if all.len() >= BOOKMARKS_MAX {
        all.pop_first();
    }
    all.insert((topic_id, fence.incarnation.clone()), bookmark);
}
