//! A snapshot of all topics as of one frame, taken without blocking appends.
//!
//! Copying all partitions at once could stall appends, so they are copied in steps while the writer
//! continues. Before the writer changes a part that is not copied yet, it saves the old state.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::tables::Topic;
use crate::tables::partition::{Partition, Segment, SegmentState};
use crate::tables::producer::{Aborted, ProducerRecord, Producers};
use crate::tables::topic::TopicOptions;

/// Partitions, segments and producers that one step copies: less than a millisecond's work.
pub(crate) const AT_ONCE: usize = 1_000;

/// A topic in a checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TopicRecord {
    pub name: Arc<str>,
    pub id: Uuid,
    pub options: TopicOptions,
    pub partitions: Vec<PartitionRecord>,
}

/// A partition in a checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PartitionRecord {
    pub start: i64,
    pub end: i64,
    segments: Vec<SegmentState>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    producers: Vec<ProducerRecord>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    aborted: Vec<Aborted>,
}

/// A snapshot in progress.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    /// The fully copied topics; `None` for those created after the snapshot began.
    topics: BTreeMap<Arc<str>, Option<TopicRecord>>,
    /// The topic being copied, with its partitions so far.
    current: Option<TopicRecord>,
    /// The last one that was begun.
    last: Option<Arc<str>>,
    /// The old state of partitions that changed before they were copied.
    kept: HashMap<(Arc<str>, u32), PartitionRecord>,
}

impl Snapshot {
    /// Copies all topics in one step.
    pub fn of(topics: &BTreeMap<Arc<str>, Topic>) -> Vec<TopicRecord> {
        let mut snapshot = Self::default();
        snapshot.copy_step(topics, usize::MAX);
        snapshot.finish()
    }

    /// Copies about `most` more items. Returns whether the snapshot is complete.
    pub fn copy_step(&mut self, topics: &BTreeMap<Arc<str>, Topic>, most: usize) -> bool {
        let mut looks = 0;
        while looks < most {
            let Some((mut record, topic)) = self.next(topics) else {
                return true;
            };
            looks += 1;
            while looks < most
                && let Some(partition) = topic.partitions.get(record.partitions.len())
            {
                let partition = self.copy_partition(&record, partition);
                looks += partition.weight();
                record.partitions.push(partition);
            }
            if record.partitions.len() == topic.partitions.len() {
                self.topics.insert(record.name.clone(), Some(record));
            } else {
                self.current = Some(record);
            }
        }
        false
    }

    /// The topic to copy next.
    fn next<'t>(
        &mut self,
        topics: &'t BTreeMap<Arc<str>, Topic>,
    ) -> Option<(TopicRecord, &'t Topic)> {
        if let Some(record) = self.current.take() {
            // A deleted topic would already be fully copied.
            let topic = topics.get(&record.name)?;
            return Some((record, topic));
        }
        let behind = self
            .last
            .as_deref()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let mut ahead = topics.range::<str, _>((behind, Bound::Unbounded));
        let (name, topic) = ahead.find(|(name, _)| !self.topics.contains_key(*name))?;
        self.last = Some(name.clone());
        Some((TopicRecord::begin(name, topic), topic))
    }

    /// The next partition of a topic, as it was.
    fn copy_partition(&mut self, record: &TopicRecord, partition: &Partition) -> PartitionRecord {
        let number = record.partitions.len() as u32;
        let kept = match self.kept.is_empty() {
            true => None,
            false => self.kept.remove(&(record.name.clone(), number)),
        };
        kept.unwrap_or_else(|| PartitionRecord::of(partition))
    }

    /// Call this before a partition changes.
    pub fn keep(&mut self, topic: &Arc<str>, number: u32, partition: &Partition) {
        let current = self.current.as_ref().filter(|at| at.name == *topic);
        let seen = match current {
            Some(at) => at.partitions.len() > number as usize,
            None => self.topics.contains_key(topic),
        };
        if !seen {
            let kept = self.kept.entry((topic.clone(), number));
            kept.or_insert_with(|| PartitionRecord::of(partition));
        }
    }

    /// Call this before a topic is created, altered or deleted. `topic` is the current topic with
    /// that name.
    pub fn keep_topic(&mut self, name: &Arc<str>, topic: Option<&Topic>) {
        if self.topics.contains_key(name) {
            return;
        }
        let record = topic.map(|topic| {
            let current = self.current.take_if(|at| at.name == *name);
            let mut record = current.unwrap_or_else(|| TopicRecord::begin(name, topic));
            for partition in &topic.partitions[record.partitions.len()..] {
                let partition = self.copy_partition(&record, partition);
                record.partitions.push(partition);
            }
            record
        });
        self.topics.insert(name.clone(), record);
    }

    /// Every topic that there was, by name.
    pub fn finish(self) -> Vec<TopicRecord> {
        self.topics.into_values().flatten().collect()
    }
}

impl TopicRecord {
    /// Without its partitions.
    fn begin(name: &Arc<str>, topic: &Topic) -> Self {
        Self {
            name: name.clone(),
            id: topic.id,
            options: topic.options.clone(),
            partitions: Vec::with_capacity(topic.partitions.len()),
        }
    }

    /// Whether it has any file.
    pub fn has_segments(&self) -> bool {
        self.partitions.iter().any(|p| !p.segments.is_empty())
    }
}

impl PartitionRecord {
    /// The first offset that is held, and in a segment; the end if there is none.
    pub fn first_in_segments(&self) -> i64 {
        let first = self.segments.first();
        first.map_or(self.end, |segment| segment.base.max(self.start))
    }

    fn of(partition: &Partition) -> Self {
        let (producers, aborted) = partition.producers.to_records();
        Self {
            producers,
            aborted,
            start: partition.start,
            end: partition.end,
            segments: partition.segments.iter().map(|s| s.state.clone()).collect(),
        }
    }

    /// The number of items that were copied.
    fn weight(&self) -> usize {
        1 + self.segments.len() + self.producers.len() + self.aborted.len()
    }

    /// Restores a partition from this record.
    pub fn restore(&self, partition: &mut Partition) {
        partition.start = self.start;
        partition.end = self.end;
        partition.segments = self.segments.iter().cloned().map(Segment::sealed).collect();
        partition.producers = Producers::from_records(&self.producers, &self.aborted);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::base::layout::Layout;
    use crate::tables::Tables;
    use crate::wal::Entry;

    #[derive(Clone, Debug)]
    enum Event {
        Copies(usize),
        Changes { topic: u8, partition: u32 },
        IsSet { topic: u8, partitions: u32 },
        IsDeleted { topic: u8 },
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            (1..8_usize).prop_map(Event::Copies),
            (0..6_u8, 0..6_u32).prop_map(|(topic, partition)| Event::Changes { topic, partition }),
            (0..6_u8, 1..7_u32).prop_map(|(topic, partitions)| Event::IsSet { topic, partitions }),
            (0..6_u8).prop_map(|topic| Event::IsDeleted { topic }),
        ]
    }

    fn happens(tables: &mut Tables, event: &Event) {
        let layout = Layout { dir: "/x".into() };
        let name = |topic: &u8| -> Arc<str> { format!("t{topic}").into() };
        match event {
            Event::Copies(most) => {
                if let Some(snapshot) = &mut *tables.snapshot() {
                    snapshot.copy_step(&tables.topics, *most);
                }
            }
            Event::Changes { topic, partition } => {
                tables.change(&name(topic), *partition, |p| p.end += 1);
            }
            Event::IsSet { topic, partitions } => {
                let options = TopicOptions {
                    partitions: *partitions,
                    ..TopicOptions::default()
                };
                let (name, id) = (name(topic), Uuid::now_v7());
                let entry = Entry::Topic { name, id, options };
                tables.apply(&layout, &[entry], &[], 0, 0);
            }
            Event::IsDeleted { topic } => {
                let name = name(topic);
                let id = tables.topics.get(&name).map(|topic| topic.id);
                let entry = id.map(|id| Entry::TopicDeleted { name, id });
                tables.apply(&layout, entry.as_slice(), &[], 0, 0);
            }
        }
    }

    proptest! {
        #[test]
        fn a_snapshot_shows_the_state_at_its_start(
            before in prop::collection::vec(event(), 0..40),
            meanwhile in prop::collection::vec(event(), 0..60),
        ) {
            let mut tables = Tables::default();
            before.iter().for_each(|event| happens(&mut tables, event));
            let expected = serde_json::to_string(&Snapshot::of(&tables.topics))?;
            *tables.snapshot() = Some(Snapshot::default());
            meanwhile.iter().for_each(|event| happens(&mut tables, event));
            let snapshot = tables.snapshot().take();
            let mut snapshot = snapshot.expect("it was begun");
            while !snapshot.copy_step(&tables.topics, 3) {}
            prop_assert_eq!(serde_json::to_string(&snapshot.finish())?, expected);
        }
    }
}
