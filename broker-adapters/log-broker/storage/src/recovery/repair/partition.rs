//! Rebuilds a partition from its files. Intact batches are kept, even after a corrupt one. Empty
//! batches cover the lost offsets, so that consumers skip them.
//!
//! Files are copied and never changed in place, so an interrupted repair can start again.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::error::{Context, DiskError};
use crate::base::storage::{File, Mode, Storage};
use crate::batch::{BatchHeader, write_marker};
use crate::limits::SCAN_BYTES;
use crate::segment::reader::{ReadError, SegmentReader};
use crate::tables::partition::{Partition, Segment, SegmentState};
use crate::tables::producer::{Producer, Producers};

/// Most empty batches for one lost range, each covering up to 2³¹ offsets. An offset that would
/// need more was never assigned.
const GAP_BATCHES_MAX: i64 = 64;

/// A partition that is being rebuilt.
pub(super) struct Rebuild<'a> {
    storage: &'a dyn Storage,
    pub partition: Partition,
    /// The producer state is known up to this offset.
    producers_to: i64,
    /// Batches from this offset on are ignored.
    until: i64,
    /// Offsets whose records are gone.
    lost: Vec<Range<i64>>,
    /// The first lost offset at which a transaction with an unknown outcome was open.
    unsure_from: Option<i64>,
    /// Whether anything differs from the checkpoint.
    pub changed: bool,
}

impl<'a> Rebuild<'a> {
    /// Starts to rebuild the partition in `dir`, up to offset `until`.
    pub fn new(storage: &'a dyn Storage, dir: &Path, until: i64) -> Self {
        Self {
            storage,
            partition: Partition {
                dir: dir.to_owned(),
                ..Partition::default()
            },
            producers_to: i64::MIN,
            until,
            lost: Vec::new(),
            unsure_from: None,
            changed: false,
        }
    }

    /// Reads the segments that the checkpoint lists. The last may have `grown` since.
    pub fn known(&mut self, mut known: Partition, grown: bool) -> Result<(), DiskError> {
        self.partition.producers = std::mem::take(&mut known.producers);
        self.producers_to = known.end;
        (self.partition.start, self.partition.end) = (known.start, known.start);
        let states: Vec<_> = known.segments.into_iter().map(|s| s.state).collect();
        for (n, state) in states.iter().enumerate() {
            // Retention or compaction removed the earlier offsets.
            self.partition.end = state.base;
            self.add(state, grown && n + 1 == states.len())?;
        }
        self.partition.end = self.partition.end.max(known.end);
        Ok(())
    }

    /// Reads the segment files that the checkpoint does not list.
    pub fn others(&mut self) -> Result<(), DiskError> {
        let dir = self.partition.dir.clone();
        let names = self.storage.list(&dir).during("list", &dir)?;
        // Use the latest rewrite of each segment.
        let mut files = BTreeMap::<i64, u32>::new();
        for (base, rewrites) in names.iter().filter_map(|name| segment_of(name)) {
            let known = files.entry(base).or_default();
            *known = rewrites.max(*known);
        }
        files.retain(|base, _| *base < self.until);
        let mut before = 0;
        for (base, rewrites) in files {
            if self.partition.segments.is_empty() && self.producers_to == i64::MIN {
                (self.partition.start, self.partition.end) = (base, base);
            }
            // The sources of a rewritten segment may still exist.
            if base < self.partition.end {
                continue;
            }
            if before == 0 && rewrites == 0 {
                self.lose_to(base)?;
            }
            self.partition.end = base;
            self.add(&SegmentState::empty(base, rewrites), true)?;
            before = rewrites;
        }
        Ok(())
    }

    /// Adds a segment's intact batches. An `open` segment may extend beyond its recorded size.
    fn add(&mut self, known: &SegmentState, open: bool) -> Result<(), DiskError> {
        let path = known.path(&self.partition.dir);
        let bytes = match self.storage.open(&path, Mode::Read) {
            Ok(file) => file.len().during("measure", &path)?,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                self.changed = true;
                return self.lose_to(known.end);
            }
            Err(e) => return Err(DiskError::new("open", &path, e)),
        };
        let whole = SegmentState {
            bytes: if open { bytes } else { known.bytes.min(bytes) },
            ..known.clone()
        };
        let mut state = SegmentState {
            bytes: 0,
            end: known.base,
            ..known.clone()
        };
        if open {
            // The append time is unknown, so retention starts again.
            state.appended_ms = state.appended_ms.max(crate::wall_ms());
        }
        let (mut copy, mut is_torn) = (None, whole.bytes < known.bytes);
        let mut reader = SegmentReader::open(self.storage, &self.partition.dir, &whole)?;
        loop {
            match reader.next() {
                Ok(Some((header, _))) if header.base_offset >= self.until => break,
                Ok(Some((header, _))) if !open && header.next_offset() > known.end => {
                    // The file was replaced with another partition's: these offsets belong to a
                    // later segment.
                    is_torn = true;
                    break;
                }
                Ok(Some((header, batch))) => {
                    if header.producer_id >= 0 && header.base_offset >= self.producers_to {
                        let producers = &mut self.partition.producers;
                        producers.note(&header, batch, crate::wall_ms());
                    }
                    if let Some(copy) = &mut copy {
                        Copy::write(copy, batch)?;
                    }
                    state.bytes += header.bytes as u64;
                    state.end = header.next_offset();
                    state.max_timestamp = state.max_timestamp.max(header.max_timestamp);
                }
                Ok(None) => break,
                Err(ReadError::Damaged(_)) => {
                    if !reader.skip_damage()? || reader.offset() >= self.until {
                        is_torn = true;
                        break;
                    }
                    let gone = state.end..reader.offset();
                    let gap = gap(&gone, &self.partition.producers);
                    if copy.is_none() {
                        copy = Some(Copy::begin(self.storage, &path, state.bytes)?);
                    }
                    if let Some(copy) = &mut copy {
                        copy.write(&gap)?;
                    }
                    state.bytes += gap.len() as u64;
                    state.end = gone.end;
                    if !gone.is_empty() {
                        self.lose(gone);
                    }
                }
                Err(ReadError::Disk(error)) => return Err(error),
            }
        }
        if let Some(copy) = copy {
            state.rewrites += 1;
            copy.finish(&state.path(&self.partition.dir))?;
            self.changed = true;
        }
        self.changed |= !open && state.bytes != known.bytes;
        if !is_torn {
            // Compaction may have removed the last records.
            state.end = state.end.max(known.end);
        }
        self.partition.end = state.end;
        if state.bytes > 0 {
            self.partition.segments.push(Segment::sealed(state));
        }
        self.lose_to(known.end)
    }

    /// Marks the offsets from the current end up to `to` as lost.
    fn lose_to(&mut self, to: i64) -> Result<(), DiskError> {
        let gone = self.partition.end..to;
        if !gone.is_empty() {
            self.changed = true;
            skip_to(self.storage, &mut self.partition, to)?;
            self.lose(gone);
        }
        Ok(())
    }

    fn lose(&mut self, gone: Range<i64>) {
        if gone.end > self.producers_to && self.partition.producers.first_open().is_some() {
            self.unsure_from.get_or_insert(gone.start);
        }
        self.lost.push(gone);
    }

    /// Adds the partition's losses to `lost`.
    pub fn report_losses(&self, topic: &str, number: usize, lost: &mut Vec<String>) {
        lost.extend(loss_text(topic, number, &self.lost));
        lost.extend(self.unsure_from.map(|offset| {
            format!(
                "how transactions ended that were open at offset {offset} of {topic}-{number}, if their markers are among what is \
                 gone: in this partition each ends as the next one of its producer does, and is aborted if there is none"
            )
        }));
    }
}

/// Describes the lost offsets for the report.
pub(super) fn loss_text(topic: &str, partition: usize, gone: &[Range<i64>]) -> Option<String> {
    let ranges: Vec<String> = gone
        .iter()
        .map(|range| match range.end - range.start {
            1 => format!("offset {}", range.start),
            count => format!(
                "offsets {} to {} ({count})",
                range.start,
                range.end.saturating_sub(1)
            ),
        })
        .collect();
    let ranges = ranges.join(", ");
    (!gone.is_empty()).then(|| format!("records of {topic}-{partition}: {ranges}"))
}

/// Advances a partition's end to `to`. Otherwise a consumer at that offset would miss the next
/// records. Consumers skip the missing offsets.
pub(super) fn skip_to(
    storage: &dyn Storage,
    partition: &mut Partition,
    to: i64,
) -> Result<(), DiskError> {
    let gap = gap(&(partition.end..to), &partition.producers);
    let from = std::mem::replace(&mut partition.end, to);
    if gap.is_empty() {
        return Ok(());
    }
    // Use a file name that nothing appends to, whatever that file holds now.
    let last = partition.segments.last().map(|last| &last.state);
    let state = SegmentState {
        end: to,
        bytes: gap.len() as u64,
        max_timestamp: last.map_or(0, |last| last.max_timestamp),
        appended_ms: last.map_or_else(crate::wall_ms, |last| last.appended_ms),
        ..SegmentState::empty(from, 1)
    };
    let path = state.path(&partition.dir);
    storage
        .create_dir(&partition.dir)
        .during("create", &partition.dir)?;
    let mut copy = Copy::begin(storage, &path, 0)?;
    copy.write(&gap)?;
    copy.finish(&path)?;
    partition.segments.push(Segment::sealed(state));
    Ok(())
}

/// Whether the range is small enough to have really been assigned.
pub(super) fn may_be_gone(offsets: &Range<i64>) -> bool {
    offsets.end.saturating_sub(offsets.start) <= GAP_BATCHES_MAX * i64::from(i32::MAX)
}

/// Returns empty batches that cover `offsets`, or none if the range is implausibly large. Abort
/// markers are recreated, because consumers skip an aborted producer's records until they reach its
/// marker.
fn gap(offsets: &Range<i64>, producers: &Producers) -> Vec<u8> {
    let (mut batches, mut from) = (Vec::new(), offsets.start);
    if !may_be_gone(offsets) {
        return batches;
    }
    for aborted in producers.aborted() {
        let (id, at) = (aborted.producer_id, aborted.last_offset);
        if (from..offsets.end).contains(&at) {
            without_records(&mut batches, from..at);
            let epoch = producers.get(id).map_or(0, |state| state.epoch);
            let marker = batches.len();
            // No timestamp, like the other filler batches.
            write_marker(&mut batches, Producer { id, epoch }, false, -1);
            BatchHeader::stamp(&mut batches[marker..], at, 0);
            from = at + 1;
        }
    }
    without_records(&mut batches, from..offsets.end);
    batches
}

fn without_records(batches: &mut Vec<u8>, offsets: Range<i64>) {
    let mut from = offsets.start;
    while from < offsets.end {
        let count = (offsets.end - from).min(i64::from(i32::MAX));
        batches.extend(BatchHeader::without_records(from, count as i32));
        from += count;
    }
}

/// A segment being written, under a temporary name until it is complete.
struct Copy<'a> {
    storage: &'a dyn Storage,
    file: Arc<dyn File>,
    path: PathBuf,
    bytes: u64,
}

impl<'a> Copy<'a> {
    /// Starts with the first `bytes` of the file `from`.
    fn begin(storage: &'a dyn Storage, from: &Path, bytes: u64) -> Result<Self, DiskError> {
        let path = from.with_extension("repaired");
        let file = storage.open(&path, Mode::Truncate);
        let mut copy = Self {
            storage,
            file: file.during("create", &path)?,
            path,
            bytes: 0,
        };
        if bytes > 0 {
            let old = storage.open(from, Mode::Read).during("open", from)?;
            let mut piece = vec![0; SCAN_BYTES];
            while copy.bytes < bytes {
                let most = piece.len().min((bytes - copy.bytes) as usize);
                let read = old.read_at(&mut piece[..most], copy.bytes);
                let read = read.during("read", from)?;
                copy.write(&piece[..read])?;
            }
        }
        Ok(copy)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), DiskError> {
        let written = self.file.write_at(&[IoSlice::new(bytes)], self.bytes);
        written.during("write", &self.path)?;
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    fn finish(self, path: &Path) -> Result<(), DiskError> {
        self.file.sync().during("sync", &self.path)?;
        let renamed = self.storage.rename(&self.path, path);
        renamed.during("rename", &self.path)?;
        let dir = path.parent().unwrap_or(path);
        self.storage.sync_dir(dir).during("sync", dir)
    }
}

/// Parses the base offset and the rewrite count from a file name.
fn segment_of(name: &str) -> Option<(i64, u32)> {
    let stem = name.strip_suffix(".log")?;
    match stem.split_once('.') {
        Some((base, rewrites)) => Some((base.parse().ok()?, rewrites.parse().ok()?)),
        None => Some((stem.parse().ok()?, 0)),
    }
}
