//! A sharded copy-on-write map, whose snapshots take constant time.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// A snapshot copies this many pointers. A later change copies the shard that it touches.
const SHARDS: usize = 1024;

/// Values by name. A clone is a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct ShardedMap<V> {
    shards: Vec<Arc<BTreeMap<Arc<str>, V>>>,
    /// Random, so that clients cannot choose names that all fall in one shard.
    hasher: RandomState,
}

impl<V> Default for ShardedMap<V> {
    fn default() -> Self {
        Self {
            shards: vec![Arc::default(); SHARDS],
            hasher: RandomState::new(),
        }
    }
}

impl<V> ShardedMap<V> {
    fn place(&self, name: &str) -> usize {
        self.hasher.hash_one(name) as usize % SHARDS
    }

    pub fn get(&self, name: &str) -> Option<&V> {
        self.shards[self.place(name)].get(name)
    }

    /// All of them, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &V)> {
        self.shards.iter().flat_map(|shard| shard.iter())
    }
}

impl<V: Clone> ShardedMap<V> {
    pub fn get_mut(&mut self, name: &str) -> Option<&mut V> {
        let place = self.place(name);
        let shard = &mut self.shards[place];
        // Do not copy a shard for a missing name.
        match shard.contains_key(name) {
            true => Arc::make_mut(shard).get_mut(name),
            false => None,
        }
    }

    /// The value of that name, which is made if there is none.
    pub fn get_or_default(&mut self, name: &Arc<str>) -> &mut V
    where
        V: Default,
    {
        let place = self.place(name);
        let shard = Arc::make_mut(&mut self.shards[place]);
        shard.entry(name.clone()).or_default()
    }

    pub fn remove(&mut self, name: &str) -> Option<V> {
        let place = self.place(name);
        let shard = &mut self.shards[place];
        match shard.contains_key(name) {
            true => Arc::make_mut(shard).remove(name),
            false => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_does_not_change() {
        let mut shards = ShardedMap::<u32>::default();
        let names: Vec<Arc<str>> = (0..3 * SHARDS).map(|n| n.to_string().into()).collect();
        for name in &names {
            *shards.get_or_default(name) = 1;
        }
        let snapshot = shards.clone();
        *shards.get_mut("0").expect("there") = 2;
        assert_eq!(shards.remove("1"), Some(1));
        assert_eq!(shards.get_mut("new"), None);
        assert_eq!(shards.remove("new"), None);
        *shards.get_or_default(&"new".into()) = 3;
        assert!(snapshot.iter().all(|(_, value)| *value == 1));
        assert_eq!(snapshot.iter().count(), names.len());
        let found = ["0", "1", "new"].map(|name| shards.get(name).copied());
        assert_eq!(found, [Some(2), None, Some(3)]);
        assert_eq!(shards.iter().count(), names.len());
    }
}
