//! Interns subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};

/// A set of topic names. Members with equal subscriptions share one.
pub type Names = Arc<BTreeSet<Arc<str>>>;

/// The subscriptions by hash, so that a new one need not be compared with every member's.
#[derive(Debug, Default)]
pub struct KnownNames {
    known: BTreeMap<u64, Weak<BTreeSet<Arc<str>>>>,
    /// Randomly keyed, so that clients cannot craft collisions.
    hasher: RandomState,
}

impl KnownNames {
    /// Returns the interned copy of `names`.
    pub fn shared(&mut self, names: BTreeSet<Arc<str>>) -> Names {
        let hash = self.hasher.hash_one(&names);
        let known = self.known.get(&hash).and_then(Weak::upgrade);
        if let Some(same) = known.filter(|known| **known == names) {
            return same;
        }
        // Prune unused subscriptions.
        self.known.retain(|_, known| known.strong_count() > 0);
        let names = Arc::new(names);
        self.known.insert(hash, Arc::downgrade(&names));
        names
    }
}
