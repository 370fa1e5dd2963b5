//! Record batches: encoded straight from the messages, compressed, and numbered for a producer.

use std::io::Write;

use bytes::Bytes;
use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use outbox_log_broker::batch::{
    BatchEncoder, BatchHeader, HEADER_BYTES, HeaderBlock, RecordFields, record_bytes,
};

use super::sequences::Sequence;
use crate::format::Encoded;

const TRANSACTIONAL: i16 = 0x10;
/// The default of Kafka's Java client.
const ZSTD_LEVEL: i32 = 3;

/// The `compression` option. Each value is the codec's number in a batch's attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Compression {
    pub const NAMES: [(&str, Self); 5] = [
        ("none", Self::None),
        ("gzip", Self::Gzip),
        ("snappy", Self::Snappy),
        ("lz4", Self::Lz4),
        ("zstd", Self::Zstd),
    ];

    /// Returns room for a header, followed by the compressed `records`.
    fn compress(self, records: &[u8]) -> Option<Vec<u8>> {
        let mut batch = vec![0; HEADER_BYTES];
        match self {
            Self::None => return None,
            Self::Gzip => {
                let mut encoder = GzEncoder::new(batch, flate2::Compression::default());
                encoder.write_all(records).ok()?;
                batch = encoder.finish().ok()?;
            }
            Self::Snappy => batch.extend(snap::raw::Encoder::new().compress_vec(records).ok()?),
            Self::Lz4 => {
                let frame = FrameInfo::new().block_size(BlockSize::Max64KB);
                let mut encoder = FrameEncoder::with_frame_info(frame, batch);
                encoder.write_all(records).ok()?;
                batch = encoder.finish().ok()?;
            }
            Self::Zstd => {
                batch.resize(HEADER_BYTES + zstd_safe::compress_bound(records.len()), 0);
                let length = zstd_safe::compress(&mut batch[HEADER_BYTES..], records, ZSTD_LEVEL);
                batch.truncate(HEADER_BYTES + length.ok()?);
            }
        }
        Some(batch)
    }
}

/// Adds records to a buffer. All have the time at which the batch was begun.
pub(super) struct Builder<'a> {
    encoder: BatchEncoder<'a>,
    timestamp: i64,
    no_headers: HeaderBlock,
}

/// The fields of the batch header that describe the records in a buffer.
pub(super) struct Records {
    count: i32,
    timestamp: i64,
}

impl<'a> Builder<'a> {
    /// `buffer` must be empty.
    pub fn new(buffer: &'a mut Vec<u8>) -> Self {
        Self {
            encoder: BatchEncoder::begin(buffer),
            timestamp: chrono::Utc::now().timestamp_millis(),
            no_headers: HeaderBlock::default(),
        }
    }

    /// Adds a record, unless it could take more than `room` bytes. Returns the bytes that it took.
    pub fn add(
        &mut self,
        record: &Encoded<'_>,
        headers: &HeaderBlock,
        room: usize,
    ) -> Option<usize> {
        let fields = RecordFields {
            timestamp: self.timestamp,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            shared: &self.no_headers,
            own: headers,
        };
        let before = self.bytes();
        (record_bytes(&fields) <= room).then(|| {
            self.encoder.record(&fields);
            self.encoder.bytes() - before
        })
    }

    /// Returns the size of the batch so far.
    pub fn bytes(&self) -> usize {
        self.encoder.bytes()
    }

    pub fn finish(self) -> Records {
        Records {
            count: self.encoder.finish().records,
            timestamp: self.timestamp,
        }
    }
}

impl Records {
    /// Returns the batch in `buffer`, ready to send. It stays uncompressed if that is smaller.
    pub fn seal(
        &self,
        buffer: Vec<u8>,
        compression: Compression,
        sequence: Sequence,
        is_transactional: bool,
    ) -> Bytes {
        let compressed = compression.compress(&buffer[HEADER_BYTES..]);
        let (mut batch, codec) = match compressed.filter(|batch| batch.len() < buffer.len()) {
            Some(batch) => (batch, compression as i16),
            None => (buffer, 0),
        };
        let header = BatchHeader {
            base_offset: 0,
            bytes: batch.len(),
            leader_epoch: -1,
            crc: 0,
            attributes: codec | if is_transactional { TRANSACTIONAL } else { 0 },
            last_offset_delta: self.count - 1,
            base_timestamp: self.timestamp,
            max_timestamp: self.timestamp,
            producer_id: sequence.producer.id,
            producer_epoch: sequence.producer.epoch,
            base_sequence: sequence.first,
            records: self.count,
        };
        header.write_sealed(&mut batch);
        batch.into()
    }
}
