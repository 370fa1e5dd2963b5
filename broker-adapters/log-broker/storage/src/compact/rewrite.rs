//! Writes what is kept of a few segments to a new one.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::error::{CompactError, Context, DiskError};
use crate::base::storage::{File, Mode};
use crate::batch::{BatchHeader, Records, open, repack};
use crate::compact::expiry::expires_ms;
use crate::limits::{BATCH_BYTES_MAX, SCAN_BYTES};
use crate::segment::reader::SegmentReader;
use crate::tables::partition::SegmentState;
use crate::tables::shared::Shared;

use super::keys::Keys;
use super::plan::Plan;
use super::transactions::Transactions;

/// Decides which records are kept.
#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub keys: &'a Keys,
    pub plan: &'a Plan,
    pub now_ms: i64,
}

/// One new segment being written.
pub(super) struct Rewriter<'a> {
    shared: &'a Shared,
    group: &'a [SegmentState],
    rules: Rules<'a>,
    transactions: &'a mut Transactions,
    /// The new segment so far.
    made: SegmentState,
    file: Option<Arc<dyn File>>,
    buf: Vec<u8>,
    /// Whether anything was left out.
    dropped: bool,
}

impl<'a> Rewriter<'a> {
    pub fn new(
        shared: &'a Shared,
        group: &'a [SegmentState],
        rules: Rules<'a>,
        transactions: &'a mut Transactions,
    ) -> Self {
        let (first, last) = (&group[0], &group[group.len() - 1]);
        let max = |of: fn(&SegmentState) -> i64| group.iter().map(of).max().unwrap_or(i64::MIN);
        let rewrites = group.iter().map(|s| s.rewrites).max().unwrap_or(0);
        // Tombstone retention starts once all the superseded records are gone.
        let clean = group.iter().all(SegmentState::is_clean);
        let cleaned_to = last.end.min(rules.keys.upto());
        let whole = cleaned_to == last.end;
        let by_key = rules.plan.by_key;
        let now = whole.then_some(rules.now_ms);
        let made = SegmentState {
            base: first.base,
            end: last.end,
            bytes: 0,
            max_timestamp: i64::MIN,
            appended_ms: max(|s| s.appended_ms),
            began_ms: Some(first.began_ms()),
            closed: last.closed,
            rewrites: rewrites + 1,
            cleaned_to: if by_key { cleaned_to } else { i64::MIN },
            cleaned_ms: if clean {
                group.iter().filter_map(|s| s.cleaned_ms).max()
            } else {
                now
            },
            tombstones: false,
            expires_ms: None,
        };
        Self {
            shared,
            group,
            rules,
            transactions,
            made,
            file: None,
            buf: Vec::new(),
            dropped: false,
        }
    }

    /// Writes and syncs the new segment, and returns it with the bytes saved. If nothing was
    /// removed, returns the old segment with updated metadata.
    pub fn run(mut self) -> Result<(SegmentState, u64), CompactError> {
        let copied = self.copy_all();
        let before: u64 = self.group.iter().map(|s| s.bytes).sum();
        let unneeded = self.made.bytes == 0 || (!self.dropped && self.group.len() == 1);
        let made = match unneeded {
            true => copied,
            false => copied.and_then(|()| self.finish()),
        };
        if (unneeded || made.is_err()) && self.file.is_some() {
            let _ = self.shared.storage.remove(&self.path());
        }
        made?;
        if !self.dropped && self.group.len() == 1 {
            let old = &self.group[0];
            self.made.rewrites = old.rewrites;
            self.made.max_timestamp = old.max_timestamp;
            self.made.bytes = old.bytes;
        }
        // Gzip may need a little more than the codec that a producer chose.
        let saved = before.saturating_sub(self.made.bytes);
        Ok((self.made, saved))
    }

    fn copy_all(&mut self) -> Result<(), CompactError> {
        for segment in self.group {
            self.copy(segment)?;
        }
        Ok(self.flush()?)
    }

    /// Renames the new segment, so that a file with the final name is always complete.
    fn finish(&self) -> Result<(), CompactError> {
        let (storage, dir, path) = (&self.shared.storage, &self.rules.plan.dir, self.path());
        if let Some(file) = &self.file {
            file.sync().during("sync", &path)?;
            let renamed = storage.rename(&path, &self.made.path(dir));
            renamed.during("rename", &path)?;
            // The WAL is about to refer to the file, so its name must be durable.
            for dir in self.shared.layout.with_parents(dir) {
                storage.sync_dir(dir).during("sync", dir)?;
            }
        }
        Ok(())
    }

    /// The temporary path of the new segment.
    fn path(&self) -> PathBuf {
        let made = self.made.path(&self.rules.plan.dir);
        made.with_extension("compacted")
    }

    fn copy(&mut self, segment: &SegmentState) -> Result<(), CompactError> {
        let storage = &*self.shared.storage;
        let mut reader = SegmentReader::open(storage, &self.rules.plan.dir, segment)?;
        let drops_tombstones = self.rules.plan.drops_tombstones(segment, self.rules.now_ms);
        while let Some((header, batch)) = reader.next()? {
            if header.is_control() && self.needs_marker(&header) {
                self.keep(&header, batch)?;
            } else if header.is_control() || self.rules.plan.is_aborted(&header) {
                self.leave_out(&header)?;
            } else if let Some(problem) = self.filter(&header, batch, drops_tombstones)? {
                return Err(reader.damage(problem).into());
            }
        }
        Ok(())
    }

    /// Whether a marker must be kept. A repair needs it to know that its transaction's records were
    /// committed.
    fn needs_marker(&mut self, marker: &BatchHeader) -> bool {
        let has_records = self.transactions.end(marker.producer_id);
        // While fetches still list an aborted transaction, consumers need its marker.
        has_records || !self.made.lacks_aborted()
    }

    /// Copies the surviving records of a batch, or returns why it cannot be decoded.
    fn filter(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        drops_tombstones: bool,
    ) -> Result<Option<String>, DiskError> {
        let opened = match open(batch) {
            Ok(opened) => opened,
            Err(error) => return Ok(Some(error.to_string())),
        };
        let records = match Records::new(&opened) {
            Ok(records) => records,
            Err(error) => return Ok(Some(error.to_string())),
        };
        let (mut kept, mut count, mut latest) = (Vec::new(), 0, i64::MIN);
        let rules = self.rules;
        for record in records {
            let record = match record {
                Ok(record) => record,
                Err(error) => return Ok(Some(error.to_string())),
            };
            let expires = rules.plan.by_expiry.then(|| expires_ms(&record)).flatten();
            let tombstone = rules.plan.by_key && record.key.is_some() && record.value.is_none();
            let key = record.key.filter(|_| rules.plan.by_key);
            if key.is_some_and(|key| rules.keys.is_replaced(key, record.offset))
                || (tombstone && drops_tombstones)
                || (expires.is_some_and(|at| at <= rules.now_ms)
                    // Older records of its key must be gone, or they would show again.
                    && record.offset < rules.keys.upto())
            {
                continue;
            }
            self.made.tombstones |= tombstone;
            self.made.expires_ms = self.made.expires_ms.max(expires);
            kept.extend_from_slice(record.encoded);
            count += 1;
            latest = latest.max(record.timestamp);
        }
        if count == 0 {
            self.leave_out(header)?;
            return Ok(None);
        }
        if header.is_transactional() {
            self.transactions.keep(header.producer_id);
        }
        if count == header.records {
            self.keep(header, batch)?;
            return Ok(None);
        }
        let smaller = BatchHeader {
            max_timestamp: latest,
            ..*header
        };
        let repacked = repack(&smaller, count, &kept);
        if repacked.len() > BATCH_BYTES_MAX {
            // Only a batch of log format 1 decompresses to this size. It stays as it is.
            self.keep(header, batch)?;
            return Ok(None);
        }
        self.dropped = true;
        self.keep(&smaller, &repacked)?;
        Ok(None)
    }

    /// Drops a whole batch. At the end of the compacted range its header is kept: the partition may
    /// end there, or an open transaction may begin, and consumers wait until they reach that
    /// offset.
    fn leave_out(&mut self, header: &BatchHeader) -> Result<(), DiskError> {
        let stays = header.next_offset() >= self.rules.plan.end();
        self.dropped |= !stays || header.records > 0;
        if !stays {
            return Ok(());
        }
        let offsets = header.last_offset_delta + 1;
        let head = BatchHeader::without_records(header.base_offset, offsets);
        let timeless = BatchHeader {
            max_timestamp: i64::MIN,
            ..*header
        };
        self.keep(&timeless, &head)
    }

    fn keep(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), DiskError> {
        self.made.max_timestamp = self.made.max_timestamp.max(header.max_timestamp);
        self.buf.extend_from_slice(batch);
        if self.buf.len() >= SCAN_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        if self.buf.is_empty() {
            return Ok(());
        }
        let path = self.path();
        let file = match &self.file {
            Some(file) => file.clone(),
            None => self.create(&path)?,
        };
        file.write_at(&[IoSlice::new(&self.buf)], self.made.bytes)
            .during("write", &path)?;
        self.made.bytes += self.buf.len() as u64;
        self.buf.clear();
        Ok(())
    }

    fn create(&mut self, path: &Path) -> Result<Arc<dyn File>, DiskError> {
        let storage = &self.shared.storage;
        let file = storage.open(path, Mode::Truncate).during("create", path)?;
        // An index with this name is left over from a failed attempt.
        let _ = storage.remove(&self.made.index_path(&self.rules.plan.dir));
        self.file = Some(file.clone());
        Ok(file)
    }
}
