//! The `compression` option: the codec of a record batch.

use std::io::Write;

use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use outbox_log_broker::batch::HEADER_BYTES;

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
    pub fn compress(self, records: &[u8]) -> Option<Vec<u8>> {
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
