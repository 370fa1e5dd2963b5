//! A sharded copy-on-write map, whose snapshots take constant time.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// A snapshot copies this many pointers. A later change copies the shard that it touches.
const PIECES: usize = 1024;

/// Values by name. A clone is a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Pieces<V> {
    pieces: Vec<Arc<BTreeMap<Arc<str>, V>>>,
    /// Random, so that clients cannot choose names that all fall in one shard.
    hasher: RandomState,
}

impl<V> Default for Pieces<V> {
    fn default() -> Self {
        Self {
            pieces: vec![Arc::default(); PIECES],
            hasher: RandomState::new(),
        }
    }
}

impl<V> Pieces<V> {
    fn place(&self, name: &str) -> usize {
        self.hasher.hash_one(name) as usize % PIECES
    }

    pub fn get(&self, name: &str) -> Option<&V> {
        self.pieces[self.place(name)].get(name)
    }

    /// All of them, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &V)> {
        self.pieces.iter().flat_map(|piece| piece.iter())
    }
}

impl<V: Clone> Pieces<V> {
    pub fn get_mut(&mut self, name: &str) -> Option<&mut V> {
        let place = self.place(name);
        let piece = &mut self.pieces[place];
        // Do not copy a shard for a missing name.
        match piece.contains_key(name) {
            true => Arc::make_mut(piece).get_mut(name),
            false => None,
        }
    }

    /// The value of that name, which is made if there is none.
    pub fn get_or_default(&mut self, name: &Arc<str>) -> &mut V
    where
        V: Default,
    {
        let place = self.place(name);
        let piece = Arc::make_mut(&mut self.pieces[place]);
        piece.entry(name.clone()).or_default()
    }

    pub fn remove(&mut self, name: &str) -> Option<V> {
        let place = self.place(name);
        let piece = &mut self.pieces[place];
        match piece.contains_key(name) {
            true => Arc::make_mut(piece).remove(name),
            false => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_picture_stays_as_it_was_taken() {
        let mut pieces = Pieces::<u32>::default();
        let names: Vec<Arc<str>> = (0..3 * PIECES).map(|n| n.to_string().into()).collect();
        for name in &names {
            *pieces.get_or_default(name) = 1;
        }
        let picture = pieces.clone();
        *pieces.get_mut("0").expect("there") = 2;
        assert_eq!(pieces.remove("1"), Some(1));
        assert_eq!(pieces.get_mut("new"), None);
        assert_eq!(pieces.remove("new"), None);
        *pieces.get_or_default(&"new".into()) = 3;
        assert!(picture.iter().all(|(_, value)| *value == 1));
        assert_eq!(picture.iter().count(), names.len());
        let found = ["0", "1", "new"].map(|name| pieces.get(name).copied());
        assert_eq!(found, [Some(2), None, Some(3)]);
        assert_eq!(pieces.iter().count(), names.len());
    }
}
