//! Tracks in-flight offset commits.

use std::hash::{BuildHasher, RandomState};

use tokio::sync::{RwLock, RwLockReadGuard};

/// The number of lock stripes. Groups that share a stripe only occasionally wait for each other's
/// writes.
const STRIPES: usize = 256;

/// Commits that were admitted and are not stored yet.
///
/// A commit is validated before it is written. Meanwhile the group can move to its next generation,
/// whose members would start from stale offsets. So they get their assignments only after in-flight
/// commits are stored.
pub(super) struct Commits {
    /// Commits hold a read lock. Acquiring the write lock waits for all earlier commits.
    stripes: Vec<RwLock<()>>,
    hasher: RandomState,
}

impl Commits {
    pub fn new() -> Self {
        Self {
            stripes: (0..STRIPES).map(|_| RwLock::new(())).collect(),
            hasher: RandomState::new(),
        }
    }

    /// Hold the guard from before the commit is validated until it is stored.
    pub async fn begin(&self, group: &str) -> RwLockReadGuard<'_, ()> {
        self.stripe(group).read().await
    }

    /// Waits until the group's in-flight commits are stored.
    pub async fn settled(&self, group: &str) {
        drop(self.stripe(group).write().await);
    }

    fn stripe(&self, group: &str) -> &RwLock<()> {
        &self.stripes[self.hasher.hash_one(group) as usize % STRIPES]
    }
}
