//! The partitions of a transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use crate::tables::weight;

/// Grouped by topic, because many transactions can have a thousand partitions each.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "Read")]
pub(crate) struct Partitions(ByTopic);

type ByTopic = BTreeMap<Arc<str>, BTreeSet<u32>>;

/// The forms that checkpoints use.
#[derive(Deserialize)]
#[serde(untagged)]
enum Read {
    ByTopic(ByTopic),
    /// Written by earlier releases.
    Each(Vec<(Arc<str>, u32)>),
}

impl From<Read> for Partitions {
    fn from(read: Read) -> Self {
        let each = match read {
            Read::ByTopic(by_topic) => return Self(by_topic),
            Read::Each(each) => each,
        };
        let mut partitions = Self::default();
        for partition in &each {
            partitions.insert(partition);
        }
        partitions
    }
}

impl Serialize for Partitions {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(to)
    }
}

impl Partitions {
    /// Adds a partition, and returns the added checkpoint bytes.
    pub fn insert(&mut self, (topic, partition): &(Arc<str>, u32)) -> usize {
        if let Some(of_topic) = self.0.get_mut(topic) {
            return match of_topic.insert(*partition) {
                true => weight::PARTITION_BYTES,
                false => 0,
            };
        }
        self.0.insert(topic.clone(), BTreeSet::from([*partition]));
        weight::partition(topic)
    }

    /// Their size in a checkpoint.
    pub fn weigh(&self) -> usize {
        let topics = self.0.keys().map(|topic| weight::text(topic));
        topics.sum::<usize>() + self.len() * weight::PARTITION_BYTES
    }

    pub fn contains(&self, topic: &str, partition: u32) -> bool {
        let of_topic = self.0.get(topic);
        of_topic.is_some_and(|of_topic| of_topic.contains(&partition))
    }

    pub fn len(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    /// Topic and number of each, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Arc<str>, u32)> {
        let topics = self.0.iter();
        topics.flat_map(|(topic, of_topic)| of_topic.iter().map(|n| (topic.clone(), *n)))
    }

    pub fn has_topic(&self, topic: &str) -> bool {
        self.0.contains_key(topic)
    }

    pub fn forget_topic(&mut self, topic: &str) {
        self.0.remove(topic);
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_weigh_what_they_are_written_as_at_most_and_are_read_again() {
        let (mut partitions, mut weight) = (Partitions::default(), 0);
        for (topic, partition) in [("a", 99_999), ("b", 0), ("a", 3), ("a", 3)] {
            weight += partitions.insert(&(topic.into(), partition));
        }
        assert_eq!((partitions.len(), weight), (3, partitions.weigh()));
        let written = serde_json::to_string(&partitions).expect("JSON");
        assert!(written.len() <= weight, "{written} weighs {weight}");
        let before = r#"[["a",3],["a",99999],["b",0]]"#;
        for text in [&*written, before] {
            let read: Partitions = serde_json::from_str(text).expect(text);
            assert_eq!(read, partitions);
        }
        partitions.forget_topic("a");
        let left: Vec<_> = partitions.iter().collect();
        assert_eq!(left, [("b".into(), 0)]);
    }
}
