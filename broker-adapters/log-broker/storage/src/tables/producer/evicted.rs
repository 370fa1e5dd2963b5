//! Producers whose state in a partition was evicted, or deleted with its topic, though the log may
//! still know them. They must restart their sequences there. Without this list they would look like
//! new producers whose first batch is still in flight.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::sync::Arc;

use super::{Bounds, Producer};
use crate::limits::PRODUCERS_MAX;

/// The evicted producers, by topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evicted(HashMap<Arc<str>, HashMap<(u32, i64), Last>>);

/// What is left of a producer in a partition.
#[derive(Clone, Copy, Debug)]
struct Last {
    epoch: i16,
    /// When it last appended, in ms of wall time.
    appended_ms: i64,
}

/// The form in a checkpoint: topic, partition, id and epoch of the producer, and when it last
/// appended.
pub(crate) type EvictedRecord = (Arc<str>, u32, i64, i16, i64);

impl Evicted {
    /// Records a producer's eviction from a partition.
    pub fn note(&mut self, topic: &Arc<str>, partition: u32, producer: Producer, appended_ms: i64) {
        let Producer { id, epoch } = producer;
        let last = Last { epoch, appended_ms };
        let of_topic = self.0.entry(topic.clone()).or_default();
        of_topic.insert((partition, id), last);
    }

    /// Whether a producer must restart its sequences in a partition. A newer epoch has already done
    /// so.
    pub fn has(&self, topic: &str, partition: u32, producer: Producer) -> bool {
        let of_topic = self.0.get(topic);
        let last = of_topic.and_then(|of_topic| of_topic.get(&(partition, producer.id)));
        last.is_some_and(|last| producer.epoch <= last.epoch)
    }

    /// Removes the producers that the log no longer knows. If too many remain, removes more,
    /// starting with the owner that has the most.
    pub fn bound(&mut self, knows: impl Fn(i64) -> bool) {
        self.retain(|id, _| knows(id));
        let all = || self.0.values().flatten();
        let count = all().count();
        if count > PRODUCERS_MAX {
            let idle = all().map(|((_, id), last)| (*id, last.appended_ms));
            let bounds = Bounds::new(idle, count - PRODUCERS_MAX + PRODUCERS_MAX / 8);
            self.retain(|id, last| !bounds.forget(id, last.appended_ms));
        }
    }

    fn retain(&mut self, stays: impl Fn(i64, &Last) -> bool) {
        self.0.retain(|_, of_topic| {
            of_topic.retain(|(_, id), last| stays(*id, last));
            !of_topic.is_empty()
        });
    }

    /// Converts to checkpoint records.
    pub fn records(&self) -> impl Iterator<Item = EvictedRecord> {
        self.0.iter().flat_map(|(topic, of_topic)| {
            let each = of_topic.iter();
            each.map(|(&(partition, id), last)| {
                (topic.clone(), partition, id, last.epoch, last.appended_ms)
            })
        })
    }

    /// Restores from checkpoint records.
    pub fn from_records(records: impl IntoIterator<Item: Borrow<EvictedRecord>>) -> Self {
        let mut all = Self::default();
        for record in records {
            let (topic, partition, id, epoch, appended_ms) = record.borrow();
            let (id, epoch) = (*id, *epoch);
            all.note(topic, *partition, Producer { id, epoch }, *appended_ms);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_is_remembered_while_the_log_knows_the_producer() {
        let (mut evicted, topic) = (Evicted::default(), Arc::<str>::from("t"));
        let producer = |id, epoch| Producer { id, epoch };
        evicted.note(&topic, 3, producer(7, 1), 0);
        evicted.note(&topic, 3, producer(8, 0), 0);
        assert!(evicted.has("t", 3, producer(7, 1)));
        assert!(!evicted.has("t", 3, producer(7, 2)), "it has restarted");
        assert!(!evicted.has("t", 2, producer(7, 1)), "it is new there");
        evicted.bound(|id| id == 7);
        assert!(evicted.has("t", 3, producer(7, 0)) && !evicted.has("t", 3, producer(8, 0)));
        evicted.bound(|_| false);
        assert!(evicted.0.is_empty());
    }

    #[test]
    fn there_are_no_more_than_producers_may_be() {
        let (mut evicted, topic) = (Evicted::default(), Arc::<str>::from("t"));
        for n in 0..=PRODUCERS_MAX as i64 {
            let producer = Producer {
                id: 1 + (n << 16),
                epoch: 0,
            };
            evicted.note(&topic, 0, producer, n);
        }
        let mail = Producer { id: 2, epoch: 0 };
        evicted.note(&topic, 0, mail, 0);
        evicted.bound(|_| true);
        let left = evicted.records().count();
        assert!(
            left < PRODUCERS_MAX && left > PRODUCERS_MAX / 4 * 3,
            "{left}"
        );
        assert!(evicted.has("t", 0, mail), "another one's");
    }
}
