//! Validates every record of a batch, and finds those without a key. A compressed batch is streamed
//! and not kept, because a small one can expand a lot.

use std::io::{self, BufRead, BufReader, Read};

use super::decode::{DecodeError, Records};
use super::header::{BatchHeader, HEADER_BYTES};
use super::open::{Problem, Unpacker};
use super::varint;
use crate::limits;

/// Bytes that are unpacked at a time.
const UNPACKED_BYTES: usize = 64 * 1024;

/// A summary of a batch whose records are all valid and have consecutive offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The decompressed size of the batch, in bytes.
    pub opened: usize,
    /// The records without a key.
    pub keyless: Vec<i32>,
    /// The latest timestamp of a record, regardless of the batch header; `None` without records.
    pub max_timestamp: Option<i64>,
}

impl Contents {
    /// Validates the batch that `bytes` starts with.
    ///
    /// # Errors
    /// As for [`open`](super::open()) and [`Records`].
    pub fn of(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::within(bytes, usize::MAX).map(Option::unwrap_or_default)
    }

    /// As [`Contents::of`], but stops and returns `None` once the batch decompresses to more than
    /// `limit` bytes.
    ///
    /// # Errors
    /// As [`Contents::of`].
    pub fn within(bytes: &[u8], limit: usize) -> Result<Option<Self>, DecodeError> {
        match BatchHeader::parse(bytes)?.is_compressed() {
            true => Self::unpack(bytes, limit),
            false => Self::read(bytes).map(Some),
        }
    }

    fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut records = Records::unverified(bytes)?;
        let (header, mut keyless) = (*records.header(), Vec::new());
        let mut max_timestamp = None;
        let looked = records
            .by_ref()
            .enumerate()
            .try_for_each(|(index, record)| {
                let (index, record) = (index as i32, record?);
                if record.offset != header.base_offset + i64::from(index) {
                    return Err(header.problem(index, "offset delta"));
                }
                let mut names = record.headers.map(|header| header.name);
                if names.any(|name| str::from_utf8(name).is_err()) {
                    return Err(header.problem(index, HEADER_NAME));
                }
                if record.key.is_none() {
                    keyless.push(index);
                }
                max_timestamp = max_timestamp.max(Some(record.timestamp));
                Ok(())
            });
        let looked = looked.and_then(|()| match records.unread() {
            0 => Ok(()),
            _ => Err(header.problem(header.records, "length")),
        });
        if let Err(error) = looked {
            // A checksum error takes precedence: the batch was corrupted in transit.
            BatchHeader::verify(bytes)?;
            return Err(error);
        }
        Ok(Self {
            opened: header.bytes,
            keyless,
            max_timestamp,
        })
    }

    fn unpack(bytes: &[u8], limit: usize) -> Result<Option<Self>, DecodeError> {
        let header = BatchHeader::verify(bytes)?;
        let packed = &bytes[HEADER_BYTES..header.bytes];
        let from = Unpacker::new(header.codec(), packed).map_err(|problem| problem.of(&header))?;
        let limit = limit.min(limits::OPENED_BATCH_BYTES_MAX + 1);
        let from = from.take(limit as u64);
        let mut walk = Walk {
            from: BufReader::with_capacity(UNPACKED_BYTES, Counted { from, bytes: 0 }),
            left: 0,
            next: 0,
            max_timestamp: None,
        };
        let found = walk.all(&header);
        // Decompression and size errors take precedence over a record's error.
        let rest = io::copy(&mut walk.from, &mut io::sink());
        let Counted { from, bytes } = walk.from.into_inner();
        let unpacked = bytes;
        if unpacked >= limit && limit <= limits::OPENED_BATCH_BYTES_MAX {
            return Ok(None);
        }
        let opened = HEADER_BYTES + unpacked;
        let problem = rest.map_err(|error| Problem::Corrupt(error.to_string()));
        let problem = problem.and_then(|rest| {
            Problem::check_size(opened, limits::OPENED_BATCH_BYTES_MAX)?;
            from.into_inner().finish(unpacked as u64)?;
            Ok(rest)
        });
        let rest = problem.map_err(|problem| problem.of(&header))?;
        let keyless = found.map_err(|(index, field)| header.problem(index, field))?;
        match rest {
            0 => Ok(Some(Self {
                opened,
                keyless,
                max_timestamp: walk.max_timestamp,
            })),
            _ => Err(header.problem(header.records, "length")),
        }
    }
}

impl BatchHeader {
    fn problem(&self, index: i32, field: Field) -> DecodeError {
        DecodeError::Record {
            base_offset: self.base_offset,
            index,
            field,
        }
    }
}

/// Parses records from a stream.
struct Walk<R> {
    from: BufReader<Counted<R>>,
    /// Unread bytes of the current record.
    left: usize,
    /// The offset of the next record, less that of the first.
    next: i64,
    /// The maximum over the records so far.
    max_timestamp: Option<i64>,
}

/// A reader that counts the decompressed bytes.
struct Counted<R> {
    from: R,
    bytes: usize,
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(buf)?;
        self.bytes += read;
        Ok(read)
    }
}

/// The name of the invalid field.
type Field = &'static str;

/// Clients decode header names as UTF-8, and some get stuck on an invalid one.
const HEADER_NAME: Field = "header name (not UTF-8)";

impl<R: Read> Walk<R> {
    fn all(&mut self, header: &BatchHeader) -> Result<Vec<i32>, (i32, Field)> {
        let mut without = Vec::new();
        for index in 0..header.records {
            if !self.has_key(header).map_err(|field| (index, field))? {
                without.push(index);
            }
        }
        Ok(without)
    }

    /// Skips one record, and returns whether it has a key.
    fn has_key(&mut self, header: &BatchHeader) -> Result<bool, Field> {
        self.left = usize::MAX;
        let size = self.int("length")?;
        self.left = usize::try_from(size).map_err(|_| "length")?;
        self.byte("attributes")?;
        let timestamp = header.timestamp_of(self.varint("timestamp delta")?);
        self.max_timestamp = self.max_timestamp.max(Some(timestamp));
        let offset_delta = self.int("offset delta")?;
        if offset_delta != self.next || offset_delta > i64::from(header.last_offset_delta) {
            return Err("offset delta");
        }
        self.next += 1;
        let has_key = self.field("key")?;
        self.field("value")?;
        let headers = self.int("headers")?;
        if !(0..=limits::RECORD_HEADERS_MAX as i64).contains(&headers) {
            return Err("headers");
        }
        for _ in 0..headers {
            self.header_name()?;
            self.field("headers")?;
        }
        match self.left {
            0 => Ok(has_key),
            _ => Err("length"),
        }
    }

    /// Skips a length-prefixed field. Returns `false` if it is null (length -1).
    fn field(&mut self, name: Field) -> Result<bool, Field> {
        let length = self.int(name)?;
        if length == -1 {
            return Ok(false);
        }
        let length = usize::try_from(length).map_err(|_| name)?;
        self.skip(length, name).map(|()| true)
    }

    fn header_name(&mut self) -> Result<(), Field> {
        let bytes = usize::try_from(self.int("headers")?).map_err(|_| "headers")?;
        self.left = self.left.checked_sub(bytes).ok_or("headers")?;
        let mut name = Vec::new();
        let mut wanted = Read::take(&mut self.from, bytes as u64);
        match wanted.read_to_end(&mut name) {
            Ok(read) if read == bytes => {}
            _ => return Err("headers"),
        }
        str::from_utf8(&name).map(|_| ()).map_err(|_| HEADER_NAME)
    }

    fn skip(&mut self, bytes: usize, name: Field) -> Result<(), Field> {
        self.left = self.left.checked_sub(bytes).ok_or(name)?;
        let mut wanted = Read::take(&mut self.from, bytes as u64);
        match io::copy(&mut wanted, &mut io::sink()) {
            Ok(passed) if passed == bytes as u64 => Ok(()),
            _ => Err(name),
        }
    }

    fn varint(&mut self, name: Field) -> Result<i64, Field> {
        let (bytes, count) = self.digits::<10>(name)?;
        varint::take(&mut &bytes[..count]).ok_or(name)
    }

    fn int(&mut self, name: Field) -> Result<i64, Field> {
        let (bytes, count) = self.digits::<{ varint::INT_BYTES_MAX }>(name)?;
        varint::take_int(&mut &bytes[..count]).ok_or(name)
    }

    /// Reads the bytes of a varint, and returns them with their count.
    fn digits<const MOST: usize>(&mut self, name: Field) -> Result<([u8; MOST], usize), Field> {
        let mut bytes = [0; MOST];
        for at in 0..MOST {
            bytes[at] = self.byte(name)?;
            if bytes[at] < 0x80 {
                return Ok((bytes, at + 1));
            }
        }
        Err(name)
    }

    fn byte(&mut self, name: Field) -> Result<u8, Field> {
        self.left = self.left.checked_sub(1).ok_or(name)?;
        // A decompression error recurs after the records, and is reported there.
        let byte = self
            .from
            .fill_buf()
            .ok()
            .and_then(|buf| buf.first().copied());
        self.from.consume(usize::from(byte.is_some()));
        byte.ok_or(name)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use proptest::prelude::*;

    use super::*;
    use crate::batch::{BatchEncoder, HeaderBlock, RecordFields, open};

    /// A gzip batch of records with and without keys, with one byte changed and `more` trailing
    /// bytes.
    fn packed(
        keys: &[Option<u8>],
        value: usize,
        change: Option<(prop::sample::Index, u8)>,
        more: usize,
    ) -> Vec<u8> {
        let (mut batch, none) = (Vec::new(), HeaderBlock::default());
        let mut encoder = BatchEncoder::begin(&mut batch);
        for key in keys {
            encoder.record(&RecordFields {
                timestamp: 7,
                key: key.as_ref().map(std::slice::from_ref),
                value: Some(&vec![b'x'; value]),
                shared: &none,
                own: &none,
            });
        }
        encoder.finish();
        if let Some((at, to)) = change {
            *at.get_mut(&mut batch[HEADER_BYTES..]) = to;
        }
        compressed(&batch, more)
    }

    /// Compresses `batch` with gzip, adding `more` bytes after its records.
    fn compressed(batch: &[u8], more: usize) -> Vec<u8> {
        let header = BatchHeader::parse(batch).expect("a batch");
        let (head, records) = batch.split_at(HEADER_BYTES);
        let (batch, mut records) = (head.to_vec(), records.to_vec());
        let mut packer = flate2::write::GzEncoder::new(batch, flate2::Compression::fast());
        records.resize(records.len() + more, 0);
        packer.write_all(&records).expect("packed");
        let mut batch = packer.finish().expect("packed");
        let header = BatchHeader {
            bytes: batch.len(),
            attributes: header.attributes | 1,
            ..header
        };
        header.write(&mut batch);
        BatchHeader::seal(&mut batch);
        batch
    }

    proptest! {
        #[test]
        fn it_finds_what_is_found_in_the_open_batch(
            keys in prop::collection::vec(any::<Option<u8>>(), 1..20), value in 0..200_usize,
            change: Option<(prop::sample::Index, u8)>
        ) {
            let batch = packed(&keys, value, change, 0);
            let opened = open(&batch).and_then(|batch| Contents::of(&batch));
            match (Contents::of(&batch), opened) {
                // For an overlong record, the two decoders reach the end in different fields.
                (Err(DecodeError::Record { index, .. }), Err(DecodeError::Record { index: other, .. })) => {
                    prop_assert_eq!(index, other);
                }
                (found, other) => prop_assert_eq!(found, other),
            }
        }
    }

    #[test]
    fn a_header_whose_name_is_no_text_is_refused() {
        for (first, fits) in [(b't', true), (0xff, false)] {
            let mut own = HeaderBlock::default();
            own.push("trace", b"1");
            let mut batch = Vec::new();
            let mut encoder = BatchEncoder::begin(&mut batch);
            encoder.record(&RecordFields {
                timestamp: 7,
                key: None,
                value: None,
                shared: &HeaderBlock::default(),
                own: &own,
            });
            encoder.finish();
            let name = batch.windows(5).position(|at| at == b"trace");
            batch[name.expect("a name")] = first;
            BatchHeader::seal(&mut batch);
            for found in [Contents::of(&batch), Contents::of(&compressed(&batch, 0))] {
                assert_eq!(found.is_ok(), fits, "{found:?}");
            }
        }
    }

    #[test]
    fn what_opens_to_too_much_is_refused_for_that() {
        let room = limits::OPENED_BATCH_BYTES_MAX - 1_000;
        for (value, more, fits) in [(room, 0, true), (1, room + 1_001, false)] {
            let batch = packed(&[None], value, None, more);
            let found = Contents::of(&batch);
            assert_eq!(found.is_ok(), fits, "{found:?}");
            // `of` stops at the limit and `open` reads on, so their errors report different
            // lengths.
            let limit_only = |result: Result<Contents, DecodeError>| {
                result.map_err(|error| match error {
                    DecodeError::Batch(crate::batch::BatchError::Length { limit, .. }) => limit,
                    other => panic!("{other}"),
                })
            };
            let opened = open(&batch).and_then(|batch| Contents::of(&batch));
            assert_eq!(limit_only(found), limit_only(opened));
            let small = Contents::within(&batch, 100_000);
            assert_eq!(small, Ok(None), "it is not unpacked to its end");
        }
    }

    #[test]
    fn what_no_reader_gets_past_is_refused() {
        let whole = packed(&[None, Some(1)], 5, None, 0);
        let found = Contents::within(&whole, 100_000).expect("whole");
        assert_eq!(found.expect("small").keyless, [0]);
        let more = packed(&[None], 5, None, 1);
        let opened = open(&more).expect("opens");
        for batch in [&opened[..], &more] {
            let error = Contents::of(batch).expect_err("bytes behind the last record");
            assert!(error.to_string().contains("length"), "{error}");
        }
    }

    /// Each of these permanently blocked the consumers of some client.
    #[test]
    fn what_stops_some_readers_is_refused_as_well() {
        for (what, hex) in [
            (
                "bytes of a record that say nothing",
                "00000000000000000000003c000000000267e27964000000000000000001a29e60e088000001a29e60e088ffffffffffffffffffff\
                 ffffffff0000000114000000026b0276007a7a",
            ),
            (
                "something behind a frame of Zstandard",
                "00000000000000000000004700000000027f635590000400000000000001a29e60e22b000001a29e60e22bffffffffffffffffffff\
                 ffffffff0000000128b52ffd200949000010000000026b0276006a756e6b",
            ),
            (
                "a frame of LZ4 without its end",
                "0000000000000000000000450000000002ca2668bf000300000000000001a29e60e22b000001a29e60e22bffffffffffffffffffff\
                 ffffffff0000000104224d186040820900008010000000026b027600",
            ),
            (
                "blocks of LZ4 that refer to one another",
                "00000000000000000000004900000000025528d1a5000300000000000001a29e60e22b000001a29e60e22bffffffffffffffffffff\
                 ffffffff0000000104224d184040c00900008010000000026b02760000000000",
            ),
        ] {
            let digits = hex.as_bytes().chunks(2);
            let byte = |pair| u8::from_str_radix(str::from_utf8(pair).expect("text"), 16);
            let batch: Vec<u8> = digits.map(|pair| byte(pair).expect("a byte")).collect();
            BatchHeader::verify(&batch).expect("whole");
            Contents::of(&batch).expect_err(what);
        }
    }
}
