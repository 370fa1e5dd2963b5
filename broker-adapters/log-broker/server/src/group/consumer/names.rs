//! What members read, kept once.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};

/// Names of topics. Members that read the same share one.
pub type Names = Arc<BTreeSet<Arc<str>>>;

/// All that members read, by its hash: nobody's names have to be compared with everybody's.
#[derive(Debug, Default)]
pub struct KnownNames {
    known: BTreeMap<u64, Weak<BTreeSet<Arc<str>>>>,
    /// Nobody can tell which names have the same hash.
    hasher: RandomState,
}

impl KnownNames {
    /// The same names, as another member has them.
    pub fn shared(&mut self, names: BTreeSet<Arc<str>>) -> Names {
        let hash = self.hasher.hash_one(&names);
        let known = self.known.get(&hash).and_then(Weak::upgrade);
        if let Some(same) = known.filter(|known| **known == names) {
            return same;
        }
        // What nobody reads any more leaves nothing behind.
        self.known.retain(|_, known| known.strong_count() > 0);
        let names = Arc::new(names);
        self.known.insert(hash, Arc::downgrade(&names));
        names
    }
}
