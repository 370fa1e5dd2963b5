//! Deduplicates the topics and partitions of a request. The response and the work are then bounded
//! by what exists, and repeating a name cannot amplify them.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use uuid::Uuid;

use super::Call;
use crate::codec::StrBytes;
use crate::codec::messages::TopicName;

/// The topics and partitions seen so far.
#[derive(Default)]
pub(super) struct Once {
    topics: HashMap<TopicName, HashSet<i32>>,
}

impl Once {
    /// Removes the partitions that were seen before. Returns whether this entry needs a result,
    /// because the topic or one of its partitions is new.
    pub fn keep<P>(
        &mut self,
        topic: &TopicName,
        partitions: &mut Vec<P>,
        index: impl Fn(&P) -> i32,
    ) -> bool {
        if let Some(known) = self.topics.get_mut(topic) {
            partitions.retain(|partition| known.insert(index(partition)));
            return !partitions.is_empty();
        }
        let mut known = HashSet::new();
        partitions.retain(|partition| known.insert(index(partition)));
        self.topics.insert(topic.clone(), known);
        true
    }
}

/// Resolves a topic id to its name. An unknown id yields a name that no topic can have.
pub(super) fn name_of(call: &Call<'_>, id: Uuid) -> TopicName {
    let name = call.shared.log.topic_name(id);
    let name = name.map_or_else(|| format!("?{id}"), |name| name.to_string());
    TopicName(StrBytes::from_string(name))
}

/// Counts how often each key occurs. A request that changes a resource twice is rejected for that
/// resource, because only one change could apply.
pub(super) fn counted<K: Eq + Hash>(named: impl Iterator<Item = K>) -> HashMap<K, usize> {
    let mut counts = HashMap::new();
    named.for_each(|key| *counts.entry(key).or_default() += 1);
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_named_again_brings_only_what_is_new() {
        let topic = TopicName(StrBytes::from_static_str("orders"));
        let mut once = Once::default();
        let mut keep = |partitions: &[i32]| {
            let mut partitions = partitions.to_vec();
            let kept = once.keep(&topic, &mut partitions, |p| *p);
            (kept, partitions)
        };
        assert_eq!(keep(&[1, 2, 1]), (true, vec![1, 2]));
        assert_eq!(keep(&[2, 1]), (false, vec![]));
        assert_eq!(keep(&[2, 3]), (true, vec![3]));
        assert_eq!(keep(&[]), (false, vec![]));
    }
}
