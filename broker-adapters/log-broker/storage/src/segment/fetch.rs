//! Reads: one range of one file, checked before it is handed out.

use std::time::Instant;

use bytes::Bytes;

use crate::base::error::{Context, Damage, DiskError, FetchError};
use crate::base::storage::File;
use crate::batch::{BatchError, BatchHeader, HEADER_BYTES};
use crate::limits::{FETCH_BYTES_MAX, INDEX_INTERVAL_BYTES};
use crate::segment::buffers::Buffer;
use crate::segment::index::{IndexEntry, follows};
use crate::segment::range::{self, FileRange};
use crate::tables::partition::ReadPosition;
use crate::tables::producer::Aborted;
use crate::tables::shared::Shared;

/// Whole record batches, as they were appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched<B = Bytes> {
    /// The batches, one after the other; the first may begin before the offset asked for. Empty at
    /// the end of the partition.
    pub batches: B,
    /// First offset that the partition holds.
    pub first_offset: i64,
    /// Offset after the last durable record.
    pub end_offset: i64,
    /// Everything before this belongs to no open transaction.
    pub last_stable_offset: i64,
    /// For readers of committed records: the transactions whose records among the batches are to be
    /// skipped, in order of their markers.
    pub aborted: Vec<AbortedTransaction>,
    /// No batches are returned, because the first would have to be read and exceeds
    /// [`FetchBytes::read_max`].
    pub withheld: bool,
    /// The batches come from a closed segment and more data follows it, so waiting would not
    /// enlarge this result.
    pub is_behind: bool,
}

/// How much a server wants of a partition, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchBytes {
    /// The size limit. The first batch is returned even if it is larger.
    pub most: usize,
    /// A larger first batch is withheld unless it can be sent from its file, because reading and
    /// verifying it occupies a thread.
    pub read_max: usize,
}

/// Which records a reader wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All durable ones.
    #[default]
    Uncommitted,
    /// Those before the last stable offset; the aborted ones among them are named.
    Committed,
}

/// A transaction that was aborted: the records of this producer from `first_offset` up to its next
/// marker are not for readers of committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Its producer.
    pub producer_id: i64,
    /// Its first record in this partition.
    pub first_offset: i64,
}

/// The parameters of a fetch.
pub(crate) struct FetchRequest<'a> {
    topic: &'a str,
    partition: u32,
    offset: i64,
    isolation: Isolation,
    /// See [`FetchBytes::read_max`].
    pub read_max: usize,
}

/// The result of looking a fetch up in the tables.
struct Found {
    place: Option<ReadPosition>,
    first_offset: i64,
    end_offset: i64,
    last_stable_offset: i64,
    /// For a committed read, the aborted transactions that may have records in the segment.
    aborted: Vec<Aborted>,
    /// The first offset that this reader may not see.
    limit: i64,
    /// See [`Fetched::is_behind`].
    is_behind: bool,
}

impl Found {
    fn into_fetched<B>(self, batches: B, upper: i64) -> Fetched<B> {
        let within = self.aborted.iter().filter(|a| a.first_offset < upper);
        let aborted = within.map(|a| AbortedTransaction {
            producer_id: a.producer_id,
            first_offset: a.first_offset,
        });
        Fetched {
            batches,
            first_offset: self.first_offset,
            end_offset: self.end_offset,
            last_stable_offset: self.last_stable_offset,
            aborted: aborted.collect(),
            withheld: false,
            is_behind: self.is_behind,
        }
    }
}

impl<'a> FetchRequest<'a> {
    /// Records of one partition from `offset` on.
    pub fn new(topic: &'a str, partition: u32, offset: i64, isolation: Isolation) -> Self {
        Self {
            topic,
            partition,
            offset,
            isolation,
            read_max: usize::MAX,
        }
    }

    /// Batches from the one that holds the offset on, at most `max_bytes` but at least one batch.
    /// With `in_file` they may stay in their file.
    pub fn fetch<B: From<Bytes>>(
        mut self,
        shared: &Shared,
        max_bytes: usize,
        in_file: Option<fn(FileRange) -> B>,
    ) -> Result<Fetched<B>, FetchError> {
        let max_bytes = max_bytes.min(FETCH_BYTES_MAX);
        loop {
            let mut found = self.locate(shared)?;
            let Some(place) = found.place.take() else {
                return Ok(found.into_fetched(Bytes::new().into(), self.offset));
            };
            let file = match place.open(&*shared.storage) {
                Ok(file) => file,
                // Retention, compaction or the topic's deletion removed the segment, so look it up
                // again.
                Err(_) if self.moved(shared, &place) => continue,
                Err(e) => return Err(DiskError::new("open", &place.path(), e).into()),
            };
            let start = place.entry(&*shared.storage, &*file)?;
            if let Some(in_file) = in_file
                && let Some(range) =
                    range::find(&place, &file, &start, self.offset, max_bytes, found.limit)?
            {
                let upper = range.upper;
                return Ok(found.into_fetched(in_file(range.range), upper));
            }
            let read = self.read(shared, &place, &*file, &start, max_bytes, found.limit)?;
            let Some((batches, upper)) = read else {
                return Ok(Fetched {
                    withheld: true,
                    ..found.into_fetched(Bytes::new().into(), self.offset)
                });
            };
            if !batches.is_empty() || place.state.end >= found.end_offset {
                return Ok(found.into_fetched(batches.into(), upper));
            }
            // Compaction left nothing from there to the segment's end.
            self.offset = place.state.end;
        }
    }

    fn locate(&self, shared: &Shared) -> Result<Found, FetchError> {
        let tables = shared.tables();
        let p = tables
            .partition(self.topic, self.partition)
            .ok_or_else(|| FetchError::Unknown {
                topic: self.topic.into(),
                partition: self.partition,
            })?;
        if !(p.start..=p.end).contains(&self.offset) {
            return Err(FetchError::OffsetOutOfRange {
                topic: self.topic.into(),
                partition: self.partition,
                offset: self.offset,
                first: p.start,
                end: p.end,
            });
        }
        let last_stable_offset = p.last_stable();
        let limit = match self.isolation {
            Isolation::Uncommitted => p.end,
            Isolation::Committed => last_stable_offset,
        };
        let place = p.place(self.offset).filter(|_| self.offset < limit);
        let aborted = match &place {
            Some(place) if self.isolation == Isolation::Committed => {
                p.producers.aborted_within(self.offset, place.state.end)
            }
            _ => Vec::new(),
        };
        Ok(Found {
            is_behind: place.as_ref().is_some_and(|place| place.state.end < limit),
            place,
            first_offset: p.start,
            end_offset: p.end,
            last_stable_offset,
            aborted,
            limit,
        })
    }

    fn moved(&self, shared: &Shared, from: &ReadPosition) -> bool {
        let now = self.locate(shared).ok().and_then(|found| found.place);
        now.is_none_or(|place| place.path() != from.path())
    }

    /// Walks from the nearest indexed batch to the one that holds the offset, and takes whole
    /// batches from there on, up to the one at `limit`. Returns the offset after them too; `None`
    /// when the first one is too large to be read.
    fn read(
        &self,
        shared: &Shared,
        place: &ReadPosition,
        file: &dyn File,
        start: &IndexEntry,
        max_bytes: usize,
        limit: i64,
    ) -> Result<Option<(Bytes, i64)>, FetchError> {
        let len = max_bytes + INDEX_INTERVAL_BYTES as usize;
        let buf = shared.buffers.take();
        let mut walk = Walk::new(place, file, buf, start, len)?;
        let mut taken: Option<usize> = None;
        loop {
            let next = match walk.next() {
                // The next fetch reports the error.
                Err(_) if taken.is_some() => break,
                next => next.map_err(|damage| self.corrupt(damage))?,
            };
            let Some(header) = next else {
                if taken.is_none() && walk.goes_on() {
                    // The offset lies after what was read, if the file has it at all.
                    walk.reload(len)?;
                    continue;
                }
                break;
            };
            let at = walk.at;
            if header.base_offset >= limit {
                break;
            }
            if header.next_offset() <= self.offset {
                if walk.start + (at + header.bytes) as u64 > place.state.bytes {
                    // Ignoring this would look like the end: consumers would get neither data nor
                    // an error, forever.
                    let problem = format!("a batch of {} bytes extends past the end", header.bytes);
                    return Err(self.corrupt(walk.damage(problem)));
                }
                walk.skip(&header);
                continue;
            }
            if walk.whole(&header).is_none() {
                if taken.is_some() {
                    break;
                }
                if header.bytes > self.read_max {
                    return Ok(None);
                }
                walk.reload(header.bytes)?;
                if walk.whole(&header).is_none() {
                    return Err(self.corrupt(walk.damage("the file ends inside a batch".into())));
                }
                continue;
            }
            if taken.is_some_and(|from| at + header.bytes - from > max_bytes) {
                break;
            }
            match BatchHeader::verify(&walk.buf.filled()[at..]) {
                Err(_) if taken.is_some() => break,
                checked => {
                    checked.map_err(|e| self.corrupt(walk.damage(e.to_string())))?;
                }
            }
            taken.get_or_insert(at);
            walk.skip(&header);
        }
        if let Some(from) = taken {
            let checked = &walk.place.checked;
            let now = Instant::now();
            checked.add(walk.start + from as u64, walk.start + walk.at as u64, now);
        }
        let batches = taken.map(|from| walk.buf.into_bytes(from..walk.at));
        Ok(Some((batches.unwrap_or_default(), walk.offset)))
    }

    fn corrupt(&self, damage: Damage) -> FetchError {
        tracing::error!(%damage, topic = self.topic, partition = self.partition, "corrupt segment");
        FetchError::Corrupt {
            topic: self.topic.into(),
            partition: self.partition,
            offset: self.offset,
            damage,
        }
    }
}

/// A cursor over the batches in a buffered chunk of a segment.
struct Walk<'a> {
    place: &'a ReadPosition,
    file: &'a dyn File,
    /// Where `buf` starts in the file.
    start: u64,
    buf: Buffer,
    /// The batch, in `buf`.
    at: usize,
    /// The base offset it must have.
    offset: i64,
}

impl<'a> Walk<'a> {
    fn new(
        place: &'a ReadPosition,
        file: &'a dyn File,
        buf: Buffer,
        from: &IndexEntry,
        len: usize,
    ) -> Result<Self, FetchError> {
        let mut walk = Self {
            place,
            file,
            start: from.position,
            buf,
            at: 0,
            offset: from.offset,
        };
        walk.reload(len)?;
        Ok(walk)
    }

    /// Reads `len` bytes from the current batch on, or up to the visible end.
    fn reload(&mut self, len: usize) -> Result<(), FetchError> {
        self.start += self.at as u64;
        self.at = 0;
        let visible = self.place.state.bytes.saturating_sub(self.start);
        let (file, start) = (self.file, self.start);
        let len = visible.min(len as u64) as usize;
        let read = self.buf.fill(len, |buf| file.read_at(buf, start));
        Ok(read.during("read", &self.place.path())?)
    }

    /// Whether there is another batch after the last one.
    fn goes_on(&self) -> bool {
        self.start + (self.at as u64) < self.place.state.bytes
    }

    /// The header of the current batch; `None` at the end of the piece.
    fn next(&mut self) -> Result<Option<BatchHeader>, Damage> {
        if !self.goes_on() {
            return Ok(None);
        }
        // The file may have been truncated.
        let rest = self.buf.filled().get(self.at..).unwrap_or_default();
        match BatchHeader::parse(rest) {
            Ok(h) if follows(&h, self.offset, self.place.state.has_holes()) => Ok(Some(h)),
            Ok(h) => {
                let (found, due) = (h.base_offset, self.offset);
                Err(self.damage(format!(
                    "found a batch with base offset {found}, expected offset {due}"
                )))
            }
            Err(BatchError::Short { .. }) if self.at > 0 => Ok(None),
            Err(e) => Err(self.damage(e.to_string())),
        }
    }

    fn whole(&self, header: &BatchHeader) -> Option<&[u8]> {
        self.buf.filled().get(self.at..self.at + header.bytes)
    }

    fn skip(&mut self, header: &BatchHeader) {
        self.at += header.bytes;
        self.offset = header.next_offset();
    }

    fn damage(&self, problem: String) -> Damage {
        Damage {
            path: self.place.path(),
            position: self.start + self.at as u64,
            problem,
        }
    }
}

/// Offset of a partition before which no transaction is open.
pub(crate) fn last_stable_offset(
    shared: &Shared,
    topic: &str,
    partition: u32,
) -> Result<i64, FetchError> {
    let tables = shared.tables();
    let p = tables.partition(topic, partition);
    p.map(|p| p.last_stable())
        .ok_or_else(|| FetchError::Unknown {
            topic: topic.into(),
            partition,
        })
}

const _: () = assert!(HEADER_BYTES < INDEX_INTERVAL_BYTES as usize);
