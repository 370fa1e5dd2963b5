//! Reads a segment through, batch for batch, in the background: for compaction and for checks.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::base::error::{Context, Damage, DiskError};
use crate::base::storage::{File, Mode, Storage};
use crate::batch::{BatchHeader, HEADER_BYTES};
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, SCAN_BYTES};
use crate::segment::index::follows;
use crate::tables::partition::SegmentState;

/// The batches of one segment, in order.
pub(crate) struct SegmentReader {
    path: std::path::PathBuf,
    file: Arc<dyn File>,
    state: SegmentState,
    /// Where `buf` starts in the file.
    start: u64,
    buf: Vec<u8>,
    /// The next batch, in `buf`.
    at: usize,
    /// The next expected offset.
    offset: i64,
}

/// Why the next batch could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Damaged(#[from] Damage),
}

/// Consecutive intact batches after a corrupt range.
struct Chain {
    bytes: Range<u64>,
    offsets: Range<i64>,
}

impl Chain {
    /// Whether it is short enough to be nested in a batch.
    fn fits_a_batch(&self) -> bool {
        self.bytes.end - self.bytes.start < BATCH_BYTES_MAX as u64
    }
}

impl SegmentReader {
    /// The segment that `state` describes, in that directory.
    pub fn open(
        storage: &dyn Storage,
        dir: &Path,
        state: &SegmentState,
    ) -> Result<Self, DiskError> {
        let path = state.path(dir);
        Ok(Self {
            file: storage.open(&path, Mode::Read).during("open", &path)?,
            path,
            state: state.clone(),
            start: 0,
            buf: Vec::new(),
            at: 0,
            offset: state.base,
        })
    }

    /// The next batch, with its checksum and offset verified; `None` at the end.
    pub fn next(&mut self) -> Result<Option<(BatchHeader, &[u8])>, ReadError> {
        if self.position() >= self.state.bytes {
            return Ok(None);
        }
        let header = self.header()?;
        let end = self.position() + header.bytes as u64;
        if end > self.state.bytes {
            let text = format!("a batch of {} bytes extends past the end", header.bytes);
            return Err(self.damage(text).into());
        }
        if self.buf.len() - self.at < header.bytes {
            self.load(header.bytes)?;
        }
        if let Err(error) = BatchHeader::verify(&self.buf[self.at..]) {
            return Err(self.damage(error.to_string()).into());
        }
        let from = self.at;
        self.at += header.bytes;
        self.offset = header.next_offset();
        Ok(Some((header, &self.buf[from..self.at])))
    }

    /// Skips to the next intact batch, and returns whether there is one.
    ///
    /// A record's value can itself be a valid batch with any offset. So the corrupt batch is
    /// skipped by its declared length if that leads to an intact one. A short chain is accepted
    /// only if its offsets end before those of the next chain.
    pub fn skip_damage(&mut self) -> Result<bool, DiskError> {
        let here = self.position();
        let behind = BatchHeader::declared_bytes(&self.head_at(here)?).map(|n| here + n as u64);
        let from = match behind {
            Some(behind) if behind == self.state.bytes => return Ok(false),
            Some(behind) if self.whole_at(behind)?.is_some() => behind,
            _ => here + 1,
        };
        let Some(mut found) = self.next_chain(from)? else {
            return Ok(false);
        };
        while found.fits_a_batch()
            && let Some(next) = self.next_chain(found.bytes.end)?
            && next.offsets.start <= found.offsets.end
        {
            found = next;
        }
        (self.start, self.at, self.offset) = (found.bytes.start, 0, found.offsets.start);
        self.buf.clear();
        Ok(true)
    }

    /// The first intact batch from position `at` on, with its successors.
    fn next_chain(&self, mut at: u64) -> Result<Option<Chain>, DiskError> {
        let mut piece = vec![0; SCAN_BYTES];
        while at + HEADER_BYTES as u64 <= self.state.bytes {
            let read = self.file.read_at(&mut piece, at);
            let read = read.during("read", &self.path)?;
            for (position, head) in (at..).zip(piece[..read].windows(HEADER_BYTES)) {
                if BatchHeader::parse(head).is_ok()
                    && let Some(header) = self.whole_at(position)?
                {
                    return self.chain(position, &header).map(Some);
                }
            }
            if read < HEADER_BYTES {
                break;
            }
            at += (read - HEADER_BYTES + 1) as u64;
        }
        Ok(None)
    }

    fn chain(&self, position: u64, first: &BatchHeader) -> Result<Chain, DiskError> {
        let mut chain = Chain {
            bytes: position..position + first.bytes as u64,
            offsets: first.base_offset..first.next_offset(),
        };
        while chain.fits_a_batch()
            && let Some(next) = self.header_at(chain.bytes.end)?
            && follows(&next, chain.offsets.end, self.state.has_holes())
        {
            chain.bytes.end += next.bytes as u64;
            chain.offsets.end = next.next_offset();
        }
        Ok(chain)
    }

    /// The batch at `position`, if it is intact and its offset is plausible.
    fn whole_at(&self, position: u64) -> Result<Option<BatchHeader>, DiskError> {
        let Some(header) = self.header_at(position)? else {
            return Ok(None);
        };
        // The checksum does not cover the base offset. Reject one that is too far ahead, or that
        // the next batch contradicts.
        let passed = header.base_offset.saturating_sub(self.offset);
        if !(0..=BATCH_RECORDS_MAX as i64).contains(&passed) {
            return Ok(None);
        }
        let next = self.header_at(position + header.bytes as u64)?;
        let (due, holes) = (header.next_offset(), self.state.has_holes());
        if next.is_some_and(|next| !follows(&next, due, holes)) {
            return Ok(None);
        }
        let mut batch = vec![0; header.bytes];
        let read = self.file.read_at(&mut batch, position);
        read.during("read", &self.path)?;
        Ok(BatchHeader::verify(&batch).ok())
    }

    /// The header at `position`, if its batch ends within the segment.
    fn header_at(&self, position: u64) -> Result<Option<BatchHeader>, DiskError> {
        let header = BatchHeader::parse(&self.head_at(position)?).ok();
        Ok(header.filter(|header| position + header.bytes as u64 <= self.state.bytes))
    }

    /// Pads with zeros beyond the end of the file.
    fn head_at(&self, position: u64) -> Result<[u8; HEADER_BYTES], DiskError> {
        let mut head = [0; HEADER_BYTES];
        let read = self.file.read_at(&mut head, position);
        read.during("read", &self.path).map(|_| head)
    }

    /// The offset after the last batch read, or that of the batch at which reading resumed.
    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// The file position of the next batch.
    pub fn position(&self) -> u64 {
        self.start + self.at as u64
    }

    /// Damage where the next batch should be.
    pub fn damage(&self, problem: String) -> Damage {
        Damage {
            path: self.path.clone(),
            position: self.position(),
            problem: format!("{problem}; expected offset {} there", self.offset),
        }
    }

    fn header(&mut self) -> Result<BatchHeader, ReadError> {
        let mut parsed = BatchHeader::parse(&self.buf[self.at..]);
        if parsed.is_err() {
            self.load(SCAN_BYTES)?;
            parsed = BatchHeader::parse(&self.buf);
        }
        let header = parsed.map_err(|e| self.damage(e.to_string()))?;
        if !follows(&header, self.offset, self.state.has_holes()) {
            let (found, due) = (header.base_offset, self.offset);
            let text = format!("found a batch with base offset {found}, expected offset {due}");
            return Err(self.damage(text).into());
        }
        Ok(header)
    }

    /// Refills the buffer, starting at the next batch.
    fn load(&mut self, least: usize) -> Result<(), DiskError> {
        self.start += self.at as u64;
        self.at = 0;
        let left = self.state.bytes - self.start;
        let len = left.min(least.max(SCAN_BYTES) as u64) as usize;
        self.buf.resize(len, 0);
        let read = self.file.read_at(&mut self.buf, self.start);
        self.buf.truncate(read.during("read", &self.path)?);
        Ok(())
    }
}

const _: () = assert!(SCAN_BYTES <= BATCH_BYTES_MAX);
