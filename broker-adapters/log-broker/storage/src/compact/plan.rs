//! Which segments are to be compacted, as of one moment.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use uuid::Uuid;

use crate::batch::BatchHeader;
use crate::tables::partition::{Partition, SegmentState};
use crate::tables::{Tables, Topic};

/// What is to be done for one partition.
pub(super) struct Plan {
    pub topic: Arc<str>,
    pub id: Uuid,
    pub partition: u32,
    pub dir: PathBuf,
    /// Closed, stable and old enough, from the first of the partition on.
    pub segments: Vec<SegmentState>,
    /// Whether superseded records are removed.
    pub by_key: bool,
    /// Whether expired records are removed.
    pub by_expiry: bool,
    pub tombstone_retention_ms: u64,
    /// Segments are merged up to this size.
    segment_bytes: u64,
    /// The longest time between the first and last append of a merged segment. Without it, the
    /// oldest records would outlive their retention.
    span_ms: Option<u64>,
    /// Aborted transactions: (producer, first offset) → offset of the marker.
    aborted: BTreeMap<(i64, i64), i64>,
}

/// Returns a plan for each partition that is due.
pub(super) fn due(tables: &Tables, now_ms: i64) -> Vec<Plan> {
    let mut plans = Vec::new();
    let wanted = |t: &&Topic| t.options.cleanup.compacts() || t.options.expire;
    for (name, topic) in tables.topics.iter().filter(|(_, t)| wanted(t)) {
        for (number, partition) in topic.partitions.iter().enumerate() {
            let plan = Plan::of(name, topic, number as u32, partition, now_ms);
            if plan.is_due(now_ms) {
                plans.push(plan);
            }
        }
    }
    plans
}

impl Plan {
    fn of(name: &Arc<str>, topic: &Topic, number: u32, partition: &Partition, now_ms: i64) -> Self {
        let options = &topic.options;
        let bound = now_ms.saturating_sub_unsigned(options.compaction_lag_ms);
        // Records that an open transaction may still abort are not compacted.
        let stable = partition.last_stable();
        let settled = |s: &&SegmentState| s.appended_ms <= bound && s.end <= stable;
        // The last one is appended to, until it is closed.
        let open = partition.segments.last().is_some_and(|s| !s.state.closed);
        let closed = partition.segments.len() - usize::from(open);
        let segments = partition.segments[..closed].iter().map(|s| &s.state);
        let aborted = partition.producers.aborted_within(partition.start, stable);
        let aborted = aborted.iter();
        Self {
            topic: name.clone(),
            id: topic.id,
            partition: number,
            dir: partition.dir.clone(),
            segments: segments.take_while(settled).cloned().collect(),
            by_key: options.cleanup.compacts(),
            by_expiry: options.expire,
            tombstone_retention_ms: options.tombstone_retention_ms,
            segment_bytes: options.segment_bytes,
            span_ms: options.segment_span_ms(),
            aborted: aborted
                .map(|a| ((a.producer_id, a.first_offset), a.last_offset))
                .collect(),
        }
    }

    /// Whether half of the data is new, or some records have expired. Rewriting everything for a
    /// little new data would never end.
    fn is_due(&self, now_ms: i64) -> bool {
        let bytes = |new: bool| -> u64 {
            let of = self.segments.iter().filter(|s| self.is_new(s) == new);
            of.map(|s| s.bytes).sum()
        };
        let new = bytes(true);
        (new > 0 && (!self.by_key || new >= bytes(false)))
            || self.segments.iter().any(|s| self.is_over(s, now_ms))
    }

    /// Whether nothing is to be done for these segments.
    pub fn is_done(&self, group: &[SegmentState], now_ms: i64) -> bool {
        let done = |s: &SegmentState| !self.is_new(s) && !self.is_over(s, now_ms);
        !self.by_key && group.iter().all(done) && !self.has_aborted(group)
    }

    /// Whether these segments may have records of an aborted transaction. Compacted segments have
    /// none, unless a repair aborted the transaction later.
    fn has_aborted(&self, group: &[SegmentState]) -> bool {
        let within = |s: &SegmentState, first, marker| first < s.end && s.base <= marker;
        let mut aborted = self.aborted.iter();
        aborted.any(|((_, first), marker)| group.iter().any(|s| within(s, *first, *marker)))
    }

    /// Whether a segment has yet to be compacted under this plan's rules. A pass for expiry alone
    /// does not count as a pass by key.
    fn is_new(&self, segment: &SegmentState) -> bool {
        match self.by_key {
            true => !segment.is_clean(),
            false => segment.is_clean() || segment.cleaned_ms.is_none(),
        }
    }

    /// Whether a segment has tombstones or expired records that are due for removal.
    fn is_over(&self, segment: &SegmentState, now_ms: i64) -> bool {
        let tombstones = segment.tombstones && self.drops_tombstones(segment, now_ms);
        let expired = self.by_expiry && segment.expires_ms.is_some_and(|at| at <= now_ms);
        tombstones || expired
    }

    /// Whether the tombstone retention has passed since the records that the segment's tombstones
    /// supersede were removed.
    pub fn drops_tombstones(&self, segment: &SegmentState, now_ms: i64) -> bool {
        let over = |at: i64| at.saturating_add_unsigned(self.tombstone_retention_ms) <= now_ms;
        self.by_key && segment.is_clean() && segment.cleaned_ms.is_some_and(over)
    }

    /// The first offset that has not been compacted.
    pub fn first_dirty(&self) -> i64 {
        let dirty = self.segments.iter().find(|s| !s.is_clean());
        dirty.map_or(self.end(), |s| s.cleaned_to.max(s.base))
    }

    /// The offset after the last segment.
    pub fn end(&self) -> i64 {
        self.segments.last().map_or(0, |s| s.end)
    }

    /// Whether the batch belongs to a transaction that was aborted.
    pub fn is_aborted(&self, header: &BatchHeader) -> bool {
        let (id, offset) = (header.producer_id, header.base_offset);
        let mut before = self.aborted.range((id, i64::MIN)..=(id, offset));
        let marker = before.next_back().map(|(_, &marker)| marker);
        header.is_transactional() && marker.is_some_and(|marker| offset <= marker)
    }

    /// The segments that begin below `upto`, in order, in groups that may be merged.
    pub fn groups(&self, upto: i64) -> Vec<&[SegmentState]> {
        let count = self.segments.partition_point(|s| s.base < upto);
        let mut rest = &self.segments[..count];
        let mut groups = Vec::new();
        while !rest.is_empty() {
            let (mut bytes, began_ms) = (0, rest[0].began_ms());
            let fits = |s: &&SegmentState| {
                bytes += s.bytes;
                let spans = |ms| s.appended_ms.saturating_sub_unsigned(ms) > began_ms;
                bytes <= self.segment_bytes && !self.span_ms.is_some_and(spans)
            };
            let together = rest.iter().take_while(fits).count().max(1);
            let (group, tail) = rest.split_at(together);
            groups.push(group);
            rest = tail;
        }
        groups
    }
}
