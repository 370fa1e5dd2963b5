//! Per-partition notifications of new data.
//!
//! A busy log syncs thousands of groups a second. If each woke thousands of waiting readers, they
//! would spend all their time on empty fetches.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// A partition of a topic.
type Key = (Arc<str>, u32);

/// Some partitions of a log, watched until this is dropped.
#[derive(Debug)]
pub struct Watch {
    watchers: Arc<Watchers>,
    bell: Arc<Notify>,
    partitions: Vec<Key>,
}

impl Watch {
    /// Waits until something has become visible in one of the partitions, or the topic of one has
    /// changed, since the watch began or since this last returned. To miss nothing, read once after
    /// starting the watch and again after each return.
    ///
    /// # Cancellation
    /// Safe: the next call reports any change that happened in between.
    pub async fn changed(&self) {
        self.bell.notified().await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut bells = self.watchers.bells();
        for partition in &self.partitions {
            let Some(held) = bells.get_mut(partition) else {
                continue;
            };
            held.retain(|bell| !Arc::ptr_eq(bell, &self.bell));
            if held.is_empty() {
                bells.remove(partition);
            }
        }
    }
}

/// All watches, by partition.
#[derive(Debug, Default)]
pub(crate) struct Watchers(Mutex<BTreeMap<Key, Vec<Arc<Notify>>>>);

impl Watchers {
    /// Starts a watch. Starting and dropping it each cost one lookup per partition.
    pub fn watch(self: &Arc<Self>, partitions: Vec<Key>) -> Watch {
        let bell = Arc::new(Notify::new());
        let mut bells = self.bells();
        for partition in &partitions {
            let held = bells.entry(partition.clone()).or_default();
            held.push(bell.clone());
        }
        drop(bells);
        Watch {
            watchers: self.clone(),
            bell,
            partitions,
        }
    }

    /// Wakes the watches of these partitions.
    pub fn notify<'a>(&self, partitions: impl Iterator<Item = &'a Key>) {
        let bells = self.bells();
        if bells.is_empty() {
            return;
        }
        for partition in partitions {
            let held = bells.get(partition).into_iter().flatten();
            held.for_each(|bell| bell.notify_one());
        }
    }

    /// Wakes the watches of all partitions of a topic.
    pub fn notify_topic(&self, topic: &Arc<str>) {
        let bells = self.bells();
        let held = bells.range((topic.clone(), 0)..=(topic.clone(), u32::MAX));
        held.flat_map(|(_, held)| held)
            .for_each(|bell| bell.notify_one());
    }

    fn bells(&self) -> MutexGuard<'_, BTreeMap<Key, Vec<Arc<Notify>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_that_is_dropped_leaves_nothing_behind() {
        let watchers = Arc::<Watchers>::default();
        let partition = |n: u32| (Arc::from("orders"), n);
        let first = watchers.watch(vec![partition(0), partition(1)]);
        let second = watchers.watch(vec![partition(1), partition(1)]);
        assert_eq!(watchers.bells().len(), 2);
        drop(first);
        assert_eq!(watchers.bells().len(), 1);
        drop(second);
        assert!(watchers.bells().is_empty());
    }
}
