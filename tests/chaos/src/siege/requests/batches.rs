//! Small record batches.

use std::io::Write;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use outbox_log_broker::batch::{BatchEncoder, HEADER_BYTES, HeaderBlock, RecordFields};
use proto_kafka::messages::ProducerId;

/// The offsets of a batch's length, checksum and producer ID. The length and the checksum each
/// cover the bytes after them.
const LENGTH_AT: usize = 8;
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const PRODUCER_AT: usize = 43;
const GZIP: u8 = 1;
const TRANSACTIONAL: u8 = 0x10;

const MIB: usize = 1 << 20;
/// One MiB of zeros, compressed.
static NOTHING: LazyLock<Vec<u8>> = LazyLock::new(|| packed(&vec![0; MIB]));
/// Every batch has a record with this key, so that compaction always finds an older one.
const KEY: &[u8] = b"key";

/// One record with this value.
pub fn batch(value: &[u8]) -> Bytes {
    sealed(encoded(&[(KEY, value)]))
}

/// Returns a gzip batch of two records: one that later batches replace, and one with its own key
/// and `mib` MiB of zeros.
pub fn bomb(key: &str, mib: usize) -> Bytes {
    let mut batch = encoded(&[(KEY, b""), (key.as_bytes(), &vec![0; mib * MIB])]);
    let records = batch.split_off(HEADER_BYTES);
    batch.extend(packed(&records[..records.len() - mib * MIB]));
    // Concatenated gzip members decompress as one stream, and are much faster to build.
    batch.extend(NOTHING.repeat(mib));
    batch[ATTRIBUTES_AT + 1] |= GZIP;
    sealed(batch)
}

fn packed(bytes: &[u8]) -> Vec<u8> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    let written = packer.write_all(bytes).and_then(|()| packer.finish());
    written.expect("memory takes everything")
}

/// The first one of a producer, in a transaction.
pub fn transactional_batch((producer, epoch): (ProducerId, i16)) -> Bytes {
    let mut batch = encoded(&[(KEY, b"never committed")]);
    batch[ATTRIBUTES_AT + 1] |= TRANSACTIONAL;
    batch[PRODUCER_AT..PRODUCER_AT + 8].copy_from_slice(&producer.0.to_be_bytes());
    batch[PRODUCER_AT + 8..PRODUCER_AT + 10].copy_from_slice(&epoch.to_be_bytes());
    batch[PRODUCER_AT + 10..PRODUCER_AT + 14].fill(0);
    sealed(batch)
}

fn encoded(records: &[(&[u8], &[u8])]) -> Vec<u8> {
    let (none, mut batch) = (HeaderBlock::default(), Vec::new());
    let mut encoder = BatchEncoder::begin(&mut batch);
    for (key, value) in records {
        encoder.record(&RecordFields {
            timestamp: 1_700_000_000_000,
            key: Some(key),
            value: Some(value),
            shared: &none,
            own: &none,
        });
    }
    encoder.finish();
    batch
}

/// Sets the length and the checksum.
fn sealed(mut batch: Vec<u8>) -> Bytes {
    let length = (batch.len() - LENGTH_AT - 4) as u32;
    batch[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
    let crc = crc_fast::crc32_iscsi(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}
