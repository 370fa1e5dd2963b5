//! The partitions of this group member, and their prefetched records.

use std::collections::{BTreeMap, VecDeque};

use outbox_core::{Record, SourceError, Stretch, TopicPartition};

/// The most prefetched key and payload bytes of one partition. Beyond this, the partition is
/// paused.
const PREFETCH_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The partitions of the latest assignment.
#[derive(Debug, Default)]
pub(super) struct Assigned {
    /// How many assignments there have been.
    pub count: u64,
    pub partitions: BTreeMap<TopicPartition, Prefetch>,
    /// The polling thread has a partition to seek or to resume.
    pub has_requests: bool,
    /// Why there is no assignment.
    pub problem: Option<String>,
    /// Every broker was down, and none has responded since.
    pub is_cut_off: bool,
}

/// The position and the prefetched records of one partition.
#[derive(Debug)]
pub(super) struct Prefetch {
    /// The assignment since which it has been this member's without a break.
    pub since: u64,
    pub reading: Reading,
    pub is_paused: bool,
    records: VecDeque<Record>,
    bytes: usize,
}

/// Where a partition is being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// The consumer has not fetched from it yet, so arriving records are dropped.
    Nowhere,
    /// A seek to this offset is pending. Records that arrive before the seek are dropped.
    Wanted(i64),
    /// Every record from this offset on is prefetched, or arrives next.
    From(i64),
    /// `offset` is out of range: the partition holds `first..end`.
    Lost { offset: i64, first: i64, end: i64 },
}

impl Reading {
    /// Returns the offset before which every record was returned or skipped.
    fn position(self) -> Option<i64> {
        match self {
            Self::Nowhere => None,
            Self::Wanted(offset) | Self::From(offset) | Self::Lost { offset, .. } => Some(offset),
        }
    }
}

impl Assigned {
    /// Applies a new assignment. Fetches in flight may have been lost with the old one, so each
    /// partition is read again from the consumer's position.
    pub fn assign(&mut self, partitions: Vec<TopicPartition>) {
        self.count += 1;
        let mut before = std::mem::take(&mut self.partitions);
        for of in partitions {
            let mut prefetch = before
                .remove(&of)
                .unwrap_or_else(|| Prefetch::new(self.count));
            prefetch.is_paused = false;
            if let Reading::From(offset) = prefetch.reading {
                prefetch.want(offset);
            }
            self.partitions.insert(of, prefetch);
        }
        (self.has_requests, self.problem, self.is_cut_off) = (true, None, false);
    }

    /// Resets the position of a partition, so that the consumer can start at any offset.
    pub fn begin(&mut self, of: &TopicPartition) {
        if let Some(prefetch) = self.partitions.get_mut(of) {
            let is_paused = prefetch.is_paused;
            *prefetch = Prefetch {
                is_paused,
                ..Prefetch::new(prefetch.since)
            };
        }
    }

    /// Returns the prefetched records from `offset` on, or `None` if that is before the position. A
    /// lagging worker alternates with those that read ahead, and seeking back and forth would
    /// starve them all.
    pub fn take(
        &mut self,
        from: &TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> Result<Option<Stretch>, SourceError> {
        let nothing = Some(Stretch::new(offset, Vec::new()));
        let Some(prefetch) = self.partitions.get_mut(from) else {
            return Ok(nothing);
        };
        if prefetch
            .reading
            .position()
            .is_some_and(|position| offset < position)
        {
            return Ok(None);
        }
        match prefetch.reading {
            Reading::From(_) => {
                let stretch = prefetch.take(offset, bytes_max);
                self.has_requests |= prefetch.is_paused && !prefetch.is_full();
                Ok(Some(stretch))
            }
            Reading::Lost {
                offset: lost,
                first,
                end,
            } if lost == offset => {
                prefetch.reading = Reading::Nowhere;
                Err(SourceError::OffsetOutOfRange { offset, first, end })
            }
            Reading::Wanted(wanted) if wanted == offset => Ok(nothing),
            _ => {
                prefetch.want(offset);
                self.has_requests = true;
                Ok(nothing)
            }
        }
    }
}

impl Prefetch {
    fn new(since: u64) -> Self {
        Self {
            since,
            reading: Reading::Nowhere,
            is_paused: false,
            records: VecDeque::new(),
            bytes: 0,
        }
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= PREFETCH_BYTES_MAX
    }

    /// Appends the next record. Returns whether it was kept.
    pub fn push(&mut self, record: Record) -> bool {
        let is_read = matches!(self.reading, Reading::From(at) if at <= record.offset);
        if is_read {
            self.bytes += size(&record);
            self.records.push_back(record);
        }
        is_read
    }

    /// Drops the prefetched records, and requests a seek to `offset`.
    pub fn want(&mut self, offset: i64) {
        self.reading = Reading::Wanted(offset);
        self.records.clear();
        self.bytes = 0;
    }

    fn take(&mut self, offset: i64, bytes_max: usize) -> Stretch {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some(next) = self.records.front() {
            let (at, size) = (next.offset, size(next));
            if at >= offset && !records.is_empty() && bytes + size > bytes_max {
                break;
            }
            self.bytes -= size;
            let next = self.records.pop_front();
            if at >= offset {
                bytes += size;
                records.extend(next);
            }
        }
        let stretch = Stretch::new(offset, records);
        self.reading = Reading::From(stretch.next);
        stretch
    }
}

fn size(record: &Record) -> usize {
    record.payload.len() + record.key.as_ref().map_or(0, bytes::Bytes::len)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chrono::Utc;
    use outbox_core::Headers;

    use super::*;

    const BYTES: usize = 1_000;

    fn record(offset: i64) -> Record {
        Record {
            partition: orders(),
            offset,
            id: None,
            key: None,
            payload: Bytes::from_static(b"x"),
            content_type: None,
            headers: Headers::new(),
            timestamp: Utc::now(),
        }
    }

    fn orders() -> TopicPartition {
        TopicPartition {
            topic: "orders".into(),
            partition: 0,
        }
    }

    /// Returns the offsets of the records that are taken from `offset` on.
    fn taken(assigned: &mut Assigned, offset: i64) -> Option<Vec<i64>> {
        let stretch = assigned.take(&orders(), offset, BYTES).expect("held")?;
        Some(stretch.records.iter().map(|r| r.offset).collect())
    }

    /// Acts as the polling thread: completes the seek, and adds some records.
    fn read_on(assigned: &mut Assigned, offset: i64, count: i64) {
        let prefetch = assigned.partitions.get_mut(&orders()).expect("assigned");
        assert_eq!(prefetch.reading, Reading::Wanted(offset));
        prefetch.reading = Reading::From(offset);
        for offset in offset..offset + count {
            assert!(prefetch.push(record(offset)));
        }
    }

    #[test]
    fn a_worker_that_is_behind_takes_the_place_from_nobody() {
        let mut assigned = Assigned::default();
        assigned.assign(vec![orders()]);
        assert_eq!(taken(&mut assigned, 100), Some(vec![]));
        assert_eq!(
            taken(&mut assigned, 7),
            None,
            "while it is being looked for"
        );
        read_on(&mut assigned, 100, 3);
        assert_eq!(taken(&mut assigned, 7), None);
        assert_eq!(taken(&mut assigned, 100), Some(vec![100, 101, 102]));
        assert_eq!(taken(&mut assigned, 102), None, "it was given before");
        assert_eq!(taken(&mut assigned, 103), Some(vec![]));
    }

    #[test]
    fn a_consumer_that_begins_again_reads_ahead_from_there() {
        let mut assigned = Assigned::default();
        assigned.assign(vec![orders()]);
        taken(&mut assigned, 100);
        read_on(&mut assigned, 100, 3);
        assigned.begin(&orders());
        assert_eq!(taken(&mut assigned, 50), Some(vec![]));
        read_on(&mut assigned, 50, 1);
        assert_eq!(taken(&mut assigned, 50), Some(vec![50]));
    }
}
