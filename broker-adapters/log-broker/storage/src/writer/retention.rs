//! Which segments need not be kept any longer.

use uuid::Uuid;

use crate::tables::Tables;
use crate::tables::partition::{Partition, Segment};
use crate::tables::topic::TopicOptions;
use crate::wal::Entry;

/// A trim for each partition that holds more than it has to, with its topic's id, and the number of
/// segments removed.
pub(super) fn expired(tables: &Tables, now_ms: i64) -> (Vec<(Uuid, Entry)>, usize) {
    let (mut trims, mut segments) = (Vec::new(), 0);
    let topics = tables.topics.iter();
    for (name, topic) in topics.filter(|(_, t)| t.options.cleanup.deletes()) {
        for (number, partition) in topic.partitions.iter().enumerate() {
            let count = expired_segments(partition, &topic.options, now_ms);
            if let Some(last) = count.checked_sub(1) {
                segments += count;
                let trim = Entry::Trim {
                    topic: name.clone(),
                    partition: number as u32,
                    start_offset: partition.segments[last].state.end,
                };
                trims.push((topic.id, trim));
            }
        }
    }
    (trims, segments)
}

/// How many of the oldest segments may be removed. The active segment can expire by age, but not by
/// size.
fn expired_segments(partition: &Partition, options: &TopicOptions, now_ms: i64) -> usize {
    let oldest = partition.segments.iter();
    let aged = options.retention_ms.map_or(0, |keep_ms| {
        let bound = now_ms.saturating_sub_unsigned(keep_ms);
        oldest.take_while(|s| s.state.appended_ms < bound).count()
    });
    let closed = partition.segments.len().saturating_sub(1);
    let oversized = options.retention_bytes.map_or(0, |keep| {
        let mut held = partition.bytes();
        let goes = |s: &&Segment| {
            held -= s.state.bytes;
            held >= keep
        };
        partition.segments[..closed].iter().take_while(goes).count()
    });
    aged.max(oversized)
}
