//! One append of records that a drain moves.

use std::sync::Arc;

use bytes::Bytes;
use outbox_broker_kit::partition::{murmur2, of_key};
use outbox_core::TopicPartition;
use outbox_log_broker::batch::{
    BatchEncoder, HEADER_BYTES, HeaderBlock, HeaderView, RecordFields, RecordView, record_bytes,
};
use outbox_log_broker::{Sequence, Slice, limits};
use uuid::Uuid;

use crate::log::headers::ID;

/// Bytes of one append.
const APPEND_BYTES: usize = limits::PUBLICATION_BYTES_MAX;
/// Where a record batch is ended and the next begun.
const BATCH_BYTES: usize = 128 * 1024;
/// A record's seq is its partition number, followed by this many bits of offset.
const OFFSET_BITS: u32 = 40;

/// The records of one append.
#[derive(Default)]
pub(super) struct Load {
    pub records: Vec<Moved>,
    bytes: usize,
    /// The partition, offset and size of a record that is too large for any topic.
    pub unmovable: Option<(TopicPartition, i64, usize)>,
}

/// A record to move, unchanged.
pub(super) struct Moved {
    /// Of the wide topic.
    pub partition: u32,
    pub sequence: Sequence,
    timestamp: i64,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: HeaderBlock,
}

impl Load {
    /// Adds a record of partition `from`, if it fits.
    pub fn take(
        &mut self,
        from: &TopicPartition,
        partitions: u32,
        record: &RecordView<'_>,
        batch: &Bytes,
    ) -> bool {
        let mut headers = HeaderBlock::default();
        headers.push_all(&record.headers);
        if !record.headers.clone().any(is_id) {
            let id = from.record_id(record.offset).to_string();
            headers.push(ID, id.as_bytes());
        }
        let own = |field: Option<&[u8]>| field.map(|field| batch.slice_ref(field));
        let moved = Moved {
            partition: match record.key {
                Some(key) => of_key(key, partitions),
                // Any will do, if it is the same one when the record is read again.
                None => (record.offset % i64::from(partitions)) as u32,
            },
            sequence: Sequence {
                seq: (i64::from(from.partition) << OFFSET_BITS) | record.offset,
                redelivery: 0,
                id: content(record),
            },
            timestamp: record.timestamp,
            key: own(record.key),
            value: own(record.value),
            headers,
        };
        let bytes = record_bytes(&moved.fields(&HeaderBlock::default()));
        if bytes + HEADER_BYTES > limits::BATCH_BYTES_MAX {
            self.unmovable = Some((from.clone(), record.offset, bytes));
            return false;
        }
        let has_room =
            self.records.len() < limits::PUBLISHER_RECORDS && self.bytes + bytes <= APPEND_BYTES;
        if has_room || self.records.is_empty() {
            self.bytes += bytes;
            self.records.push(moved);
            return true;
        }
        false
    }
}

impl Moved {
    fn fields<'a>(&'a self, none: &'a HeaderBlock) -> RecordFields<'a> {
        RecordFields {
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            shared: none,
            own: &self.headers,
        }
    }
}

fn is_id(header: HeaderView<'_>) -> bool {
    let value = std::str::from_utf8(header.value.unwrap_or_default());
    header.name == ID.as_bytes() && value.is_ok_and(|value| value.parse::<Uuid>().is_ok())
}

/// A hash that distinguishes a record from one at the same offset of a deleted topic with the same
/// name.
fn content(record: &RecordView<'_>) -> u64 {
    let value = murmur2(record.value.unwrap_or_default());
    let key = murmur2(record.key.unwrap_or_default());
    (u64::from(value) << 32) | u64::from(key ^ record.timestamp as u32)
}

/// Record batches, one slice for each partition, of records that are sorted by it.
pub(super) fn encode(topic: &Arc<str>, records: &[Moved]) -> (Bytes, Vec<Slice>) {
    let (mut buffer, mut slices, none) = (Vec::new(), Vec::new(), HeaderBlock::default());
    for mut rest in records.chunk_by(|a, b| a.partition == b.partition) {
        let (start, partition) = (buffer.len(), rest[0].partition);
        while !rest.is_empty() {
            let mut encoder = BatchEncoder::begin(&mut buffer);
            while let Some((record, tail)) = rest.split_first() {
                let fields = record.fields(&none);
                if encoder.records() > 0 && encoder.bytes() + record_bytes(&fields) > BATCH_BYTES {
                    break;
                }
                encoder.record(&fields);
                rest = tail;
            }
            encoder.finish();
        }
        slices.push(Slice {
            topic: topic.clone(),
            partition,
            bytes: buffer.len() - start,
        });
    }
    (buffer.into(), slices)
}
