//! Decompresses batches to inspect their records. Fetches never do this.

use std::borrow::Cow;
use std::io::{self, Read, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use lz4_flex::frame::BlockMode;

use super::decode::DecodeError;
use super::header::{BatchError, BatchHeader, HEADER_BYTES};
use crate::limits::{OPENED_BATCH_BYTES_MAX, STORED_OPENED_BYTES_MAX};

/// Gzip's number among the codecs.
const GZIP: i16 = 1;
/// Snappy's.
const SNAPPY: u8 = 2;
/// LZ4's.
const LZ4: u8 = 3;
/// What xerial's Snappy stream, which Kafka's clients write, begins with.
const XERIAL_MAGIC: &[u8] = &[0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// Its magic and two version numbers.
const XERIAL_HEAD_BYTES: usize = 16;

/// Returns the batch that `bytes` starts with, uncompressed, after verifying its checksum. A
/// compressed batch gets a new header and checksum. Any other is borrowed.
///
/// # Errors
/// If the batch is incomplete, cannot be decompressed, or decompresses to more than
/// [`STORED_OPENED_BYTES_MAX`].
pub fn open(bytes: &[u8]) -> Result<Cow<'_, [u8]>, DecodeError> {
    let header = BatchHeader::verify(bytes)?;
    if !header.is_compressed() {
        return Ok(Cow::Borrowed(&bytes[..header.bytes]));
    }
    let packed = &bytes[HEADER_BYTES..header.bytes];
    // Reserve space for the header first, so that the large records need no copy.
    let mut batch = vec![0; HEADER_BYTES];
    let done = unpack(header.codec(), packed, &mut batch);
    done.map_err(|problem| problem.of(&header))?;
    let (head, records) = (header.uncompressed(), header.records);
    Ok(Cow::Owned(sealed(head, records, batch)))
}

/// Builds the batch of encoded `records` that replaces the one with `header`. A compressed batch is
/// recompressed with gzip, whatever its codec was, so that it does not take its expanded size on
/// disk.
pub(crate) fn repack(header: &BatchHeader, count: i32, records: &[u8]) -> Vec<u8> {
    if !header.is_compressed() {
        return rebuild(header, count, records);
    }
    let mut packer = GzEncoder::new(vec![0; HEADER_BYTES], Compression::fast());
    let packed = packer.write_all(records).and_then(|()| packer.finish());
    match packed {
        Ok(packed) if packed.len() < HEADER_BYTES + records.len() => {
            let plain = header.uncompressed();
            let header = BatchHeader {
                attributes: plain.attributes | GZIP,
                ..plain
            };
            sealed(header, count, packed)
        }
        // Compression would only enlarge it, possibly beyond the batch size limit.
        _ => rebuild(header, count, records),
    }
}

/// Like `repack`, without compression.
fn rebuild(header: &BatchHeader, count: i32, records: &[u8]) -> Vec<u8> {
    let mut batch = vec![0; HEADER_BYTES];
    batch.extend_from_slice(records);
    sealed(header.uncompressed(), count, batch)
}

/// Writes the header in front of the records, where there is room for it.
fn sealed(header: BatchHeader, count: i32, mut batch: Vec<u8>) -> Vec<u8> {
    let header = BatchHeader {
        bytes: batch.len(),
        records: count,
        ..header
    };
    header.write(&mut batch);
    BatchHeader::seal(&mut batch);
    batch
}

/// Why a batch cannot be decompressed.
pub(super) enum Problem {
    /// It would have at least `bytes`.
    Large {
        bytes: usize,
        limit: usize,
    },
    Corrupt(String),
}

impl Problem {
    fn corrupt(problem: impl ToString) -> Self {
        Self::Corrupt(problem.to_string())
    }

    /// Checks a decompressed size against `limit`.
    pub fn check_size(bytes: usize, limit: usize) -> Result<(), Self> {
        match bytes > limit {
            true => Err(Self::Large { bytes, limit }),
            false => Ok(()),
        }
    }

    /// Converts this to the error for the batch with `header`.
    pub fn of(self, header: &BatchHeader) -> DecodeError {
        match self {
            Self::Large { bytes, limit } => DecodeError::Batch(BatchError::Length {
                length: i32::try_from(bytes).unwrap_or(i32::MAX),
                limit,
            }),
            Self::Corrupt(problem) => DecodeError::Compression {
                base_offset: header.base_offset,
                problem,
            },
        }
    }
}

/// Appends the decompressed records to the header in `batch`. Accepts everything that log format 1
/// could store, which is more than a producer may send now.
fn unpack(codec: u8, packed: &[u8], batch: &mut Vec<u8>) -> Result<(), Problem> {
    if codec == SNAPPY {
        return snappy(packed, batch, STORED_OPENED_BYTES_MAX);
    }
    let mut unpacker = match codec {
        LZ4 if check_lz4(packed).is_some() => Unpacker::lz4(packed),
        _ => Unpacker::new(codec, packed)?,
    };
    let unpacked = unpacker
        .by_ref()
        .take(STORED_OPENED_BYTES_MAX as u64 + 1)
        .read_to_end(batch)
        .map_err(Problem::corrupt)?;
    Problem::check_size(batch.len(), STORED_OPENED_BYTES_MAX)?;
    unpacker.finish(unpacked as u64)
}

/// A stream of decompressed records. Snappy cannot be streamed, so its blocks are decompressed up
/// front.
pub(super) enum Unpacker<'a> {
    Gzip(flate2::bufread::GzDecoder<&'a [u8]>),
    Snappy(io::Cursor<Vec<u8>>),
    Lz4(Box<lz4_flex::frame::FrameDecoder<&'a [u8]>>),
    Zstd(Box<Zstd<'a>>, &'a [u8]),
}

type Zstd<'a> = ruzstd::decoding::StreamingDecoder<&'a [u8], ruzstd::decoding::FrameDecoder>;

impl<'a> Unpacker<'a> {
    /// Starts to decompress `packed` with `codec`.
    pub fn new(codec: u8, packed: &'a [u8]) -> Result<Self, Problem> {
        Ok(match codec {
            1 => Self::Gzip(flate2::bufread::GzDecoder::new(packed)),
            SNAPPY => {
                let mut records = Vec::new();
                snappy(packed, &mut records, OPENED_BATCH_BYTES_MAX)?;
                Self::Snappy(io::Cursor::new(records))
            }
            LZ4 if check_lz4(packed) == Some(BlockMode::Independent) => Self::lz4(packed),
            LZ4 => {
                let problem = "it is not a single complete LZ4 frame of independent blocks";
                return Err(Problem::corrupt(problem));
            }
            4 => {
                let decoder = Zstd::new(packed).map_err(Problem::corrupt)?;
                Self::Zstd(Box::new(decoder), packed)
            }
            other => return Err(Problem::Corrupt(format!("codec {other} is unknown"))),
        })
    }

    fn lz4(packed: &'a [u8]) -> Self {
        Self::Lz4(Box::new(lz4_flex::frame::FrameDecoder::new(packed)))
    }

    /// Checks that the stream ended after `unpacked` bytes, with no trailing data. Clients detect
    /// the end differently, and a batch that one cannot read blocks its consumers.
    pub fn finish(self, unpacked: u64) -> Result<(), Problem> {
        let is_whole = match self {
            Self::Gzip(decoder) => decoder.into_inner().is_empty(),
            Self::Snappy(_) | Self::Lz4(_) => true,
            Self::Zstd(decoder, packed) => {
                let frame = &decoder.decoder;
                let sum = frame.get_checksum_from_data();
                let same_sum = sum.is_none() || sum == frame.get_calculated_checksum();
                // These bits of the fifth byte mean that the frame declares its size.
                let says_size = packed.get(4).is_some_and(|head| head & 0xe0 != 0);
                let same_size = !says_size || frame.content_size() == unpacked;
                frame.is_finished() && decoder.get_ref().is_empty() && same_sum && same_size
            }
        };
        match is_whole {
            true => Ok(()),
            false => Err(Problem::corrupt("it does not end at the expected position")),
        }
    }
}

impl Read for Unpacker<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Gzip(decoder) => decoder.read(buf),
            Self::Snappy(records) => records.read(buf),
            Self::Lz4(decoder) => decoder.read(buf),
            Self::Zstd(decoder, _) => decoder.read(buf),
        }
    }
}

/// Returns the block mode if these bytes are exactly one LZ4 frame without a dictionary. Kafka's
/// clients read only independent blocks.
fn check_lz4(packed: &[u8]) -> Option<BlockMode> {
    const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
    let rest = packed.strip_prefix(&MAGIC)?;
    let (flags, rest) = rest.split_first()?;
    let is = |bit: u8| flags & (1 << bit) != 0;
    if flags >> 6 != 1 || is(1) || is(0) {
        return None;
    }
    let mode = match is(5) {
        true => BlockMode::Independent,
        false => BlockMode::Linked,
    };
    let sum = |is_there: bool| if is_there { 4 } else { 0 };
    // Skip the block size, the content size and the header checksum.
    let mut rest = rest.get(1 + if is(3) { 8 } else { 0 } + 1..)?;
    loop {
        let (size, blocks) = rest.split_first_chunk::<4>()?;
        match u32::from_le_bytes(*size) & !(1 << 31) {
            0 => return (blocks.len() == sum(is(2))).then_some(mode),
            size => rest = blocks.get(size as usize + sum(is(4))..)?,
        }
    }
}

/// Snappy, as one block or as xerial's stream of blocks with their lengths before them.
fn snappy(packed: &[u8], batch: &mut Vec<u8>, limit: usize) -> Result<(), Problem> {
    if !packed.starts_with(XERIAL_MAGIC) {
        return snappy_block(packed, batch, limit);
    }
    let rest = packed.get(XERIAL_HEAD_BYTES..);
    let mut rest = rest.ok_or_else(|| Problem::corrupt("it is truncated"))?;
    while !rest.is_empty() {
        let length = rest.split_first_chunk::<4>();
        let (length, tail) = length.ok_or_else(|| Problem::corrupt("it is truncated"))?;
        let block = tail.split_at_checked(u32::from_be_bytes(*length) as usize);
        let (block, tail) = block.ok_or_else(|| Problem::corrupt("a block is truncated"))?;
        rest = tail;
        snappy_block(block, batch, limit)?;
    }
    Ok(())
}

fn snappy_block(block: &[u8], batch: &mut Vec<u8>, limit: usize) -> Result<(), Problem> {
    let (before, bytes) = (batch.len(), snap::raw::decompress_len(block));
    let whole = before.saturating_add(bytes.map_err(Problem::corrupt)?);
    Problem::check_size(whole, limit)?;
    batch.resize(whole, 0);
    let unpacked = snap::raw::Decoder::new().decompress(block, &mut batch[before..]);
    unpacked.map(drop).map_err(Problem::corrupt)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchEncoder, Contents, HeaderBlock, RecordFields, Records};

    fn plain(records: usize) -> Vec<u8> {
        let (mut buffer, none) = (Vec::new(), HeaderBlock::default());
        let mut encoder = BatchEncoder::begin(&mut buffer);
        for n in 0..records {
            encoder.record(&RecordFields {
                timestamp: n as i64,
                key: Some(format!("key-{n}").as_bytes()),
                value: Some(&[b'x'; 300]),
                shared: &none,
                own: &none,
            });
        }
        encoder.finish();
        buffer
    }

    /// The same batch, its records packed as `packed`.
    fn compressed(batch: &[u8], codec: i16, packed: &[u8]) -> Vec<u8> {
        let header = BatchHeader::parse(batch).expect("a batch");
        let mut made = vec![0; HEADER_BYTES];
        made.extend_from_slice(packed);
        let header = BatchHeader {
            attributes: codec,
            bytes: made.len(),
            ..header
        };
        header.write(&mut made);
        BatchHeader::seal(&mut made);
        made
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let level = flate2::Compression::fast();
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
        encoder.write_all(bytes).expect("packed");
        encoder.finish().expect("packed")
    }

    /// As the Java client packs: blocks of 32 KiB in xerial's stream.
    fn xerial(bytes: &[u8]) -> Vec<u8> {
        let mut packed = XERIAL_MAGIC.to_vec();
        packed.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 1]);
        for block in bytes.chunks(32 * 1024) {
            let block = snap::raw::Encoder::new()
                .compress_vec(block)
                .expect("packed");
            packed.extend_from_slice(&(block.len() as u32).to_be_bytes());
            packed.extend_from_slice(&block);
        }
        packed
    }

    #[test]
    fn a_batch_of_every_codec_opens_to_what_was_packed() {
        let batch = plain(300);
        let records = &batch[HEADER_BYTES..];
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        lz4.write_all(records).expect("packed");
        let zstd =
            ruzstd::encoding::compress_to_vec(records, ruzstd::encoding::CompressionLevel::Fastest);
        let packed = [
            (1, gzip(records)),
            (
                2,
                snap::raw::Encoder::new()
                    .compress_vec(records)
                    .expect("packed"),
            ),
            (2, xerial(records)),
            (3, lz4.finish().expect("packed")),
            (4, zstd),
        ];
        for (codec, packed) in &packed {
            assert!(packed.len() < records.len(), "codec {codec}");
            let made = compressed(&batch, *codec, packed);
            assert!(
                Records::new(&made).is_err(),
                "codec {codec}: it is compressed"
            );
            let opened = open(&made).unwrap_or_else(|e| panic!("codec {codec}: {e}"));
            assert_eq!(opened[..], batch[..], "codec {codec}");
            for cut in [1, packed.len() / 2, packed.len() - 1] {
                let torn = compressed(&batch, *codec, &packed[..cut]);
                assert!(open(&torn).is_err(), "codec {codec}, cut at {cut}");
            }
            let more = compressed(&batch, *codec, &[packed, &b"junk"[..]].concat());
            assert!(
                open(&more).is_err(),
                "codec {codec}, and something behind it"
            );
        }
        assert!(
            open(&compressed(&batch, 5, records)).is_err(),
            "no such codec"
        );
    }

    #[test]
    fn an_lz4_frame_that_java_does_not_read_is_refused() {
        let batch = plain(3);
        let frame = |info| {
            let mut lz4 = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
            lz4.write_all(&batch[HEADER_BYTES..]).expect("packed");
            compressed(&batch, 3, &lz4.finish().expect("packed"))
        };
        let info = lz4_flex::frame::FrameInfo::new();
        let sums = info.clone().block_checksums(true).content_checksum(true);
        for info in [info.clone(), sums] {
            assert_eq!(open(&frame(info)).expect("opens")[..], batch[..]);
        }
        let linked = frame(info.block_mode(BlockMode::Linked));
        assert!(Contents::of(&linked).is_err(), "from a producer");
        assert_eq!(open(&linked).expect("already stored")[..], batch[..]);
    }

    #[test]
    fn a_small_batch_that_claims_to_be_huge_is_refused() {
        let huge = vec![0; OPENED_BATCH_BYTES_MAX + 1];
        let batch = plain(1);
        for (codec, packed) in [
            (1, gzip(&huge)),
            (
                2,
                snap::raw::Encoder::new()
                    .compress_vec(&huge)
                    .expect("packed"),
            ),
        ] {
            let sent = compressed(&batch, codec, &packed);
            let error = Contents::of(&sent).expect_err("refused");
            let too_large = matches!(error, DecodeError::Batch(BatchError::Length { .. }));
            assert!(too_large, "{error}");
            let stored = open(&sent).expect("log format 1 could store it");
            assert_eq!(stored.len(), HEADER_BYTES + huge.len());
        }
    }

    #[test]
    fn stored_batch_above_its_limit_is_rejected() {
        // A Zstandard frame of blocks that each repeat one byte 128 KiB times.
        let mut zstd = vec![0x28, 0xb5, 0x2f, 0xfd, 0, 0x38];
        zstd.extend([0x02, 0, 0x10, 0].repeat(STORED_OPENED_BYTES_MAX >> 17));
        zstd.extend([0x03, 0, 0x10, 0]);
        // A Snappy block that announces 128 MiB.
        for (codec, packed) in [(4, zstd), (2, vec![0x80, 0x80, 0x80, 0x40])] {
            let error = open(&compressed(&plain(1), codec, &packed)).expect_err("rejected");
            let too_large = matches!(error, DecodeError::Batch(BatchError::Length { .. }));
            assert!(too_large, "{error}");
        }
    }
}
