//! Offsets on their way to the disk.

use std::hash::{BuildHasher, RandomState};

use tokio::sync::{RwLock, RwLockReadGuard};

/// Groups have so many gates between them. Two at the same one wait for each other's disk at times, no more.
const GATES: usize = 256;

/// Commits that were admitted and are not stored yet.
///
/// Whether a member may commit is found out before the disk has its offsets. By then its group may have gone on to the next
/// generation, whose members would begin at what is being replaced: so they are not told their shares before.
pub(super) struct Commits {
    /// Shared by those who commit; whoever has one alone knows that all before him are done.
    gates: Vec<RwLock<()>>,
    hasher: RandomState,
}

impl Commits {
    pub fn new() -> Self {
        Self {
            gates: (0..GATES).map(|_| RwLock::new(())).collect(),
            hasher: RandomState::new(),
        }
    }

    /// To be held from before the commit is admitted until it is stored.
    pub async fn begin(&self, group: &str) -> RwLockReadGuard<'_, ()> {
        self.gate(group).read().await
    }

    /// Waits for all that have begun.
    pub async fn settled(&self, group: &str) {
        drop(self.gate(group).write().await);
    }

    fn gate(&self, group: &str) -> &RwLock<()> {
        &self.gates[self.hasher.hash_one(group) as usize % GATES]
    }
}
