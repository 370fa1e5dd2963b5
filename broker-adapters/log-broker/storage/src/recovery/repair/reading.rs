//! A partition as its files tell it. What is whole of them is kept, also behind something that is not; in the place
//! of what is gone stands a batch without records, so that readers pass it.
//!
//! No file is changed: what has to be left out of one is left out of a copy. So a repair that is broken off can begin
//! anew.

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

/// So many batches without records stand for what is gone: each for up to 2³¹ offsets. A number that would need more
/// is none that was ever given out.
const GAP_BATCHES_MAX: i64 = 64;

/// A partition that is read again.
pub(super) struct Reading<'a> {
    storage: &'a dyn Storage,
    pub partition: Partition,
    /// What producers did before this offset is known.
    producers_to: i64,
    /// Nothing is taken from there on.
    until: i64,
    /// Offsets whose records are gone.
    lost: Vec<Range<i64>>,
    /// The first of them at which a transaction was open, of whose end nothing else tells.
    unsure_from: Option<i64>,
    /// Whether anything is not as the checkpoint says.
    pub changed: bool,
}

impl<'a> Reading<'a> {
    /// Of the partition in that folder, up to offset `until`.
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

    /// Reads what the checkpoint knows of it. The last segment may have `grown` since.
    pub fn known(&mut self, mut known: Partition, grown: bool) -> Result<(), DiskError> {
        self.partition.producers = std::mem::take(&mut known.producers);
        self.producers_to = known.end;
        (self.partition.start, self.partition.end) = (known.start, known.start);
        let states: Vec<_> = known.segments.into_iter().map(|s| s.state).collect();
        for (n, state) in states.iter().enumerate() {
            // Retention or compaction took what was before it.
            self.partition.end = state.base;
            self.add(state, grown && n + 1 == states.len())?;
        }
        self.partition.end = self.partition.end.max(known.end);
        Ok(())
    }

    /// Reads the files that nobody has spoken of.
    pub fn others(&mut self) -> Result<(), DiskError> {
        let dir = self.partition.dir.clone();
        let names = self.storage.list(&dir).during("list", &dir)?;
        // Of one that was rewritten the last form counts.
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
            // What a rewritten one stands for may still be there.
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

    /// Adds what is whole of a segment. When it is `open`, more may stand behind what is known of it.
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
            // Retention begins anew, for when it was appended is not known.
            state.appended_ms = state.appended_ms.max(crate::wall_ms());
        }
        let (mut copy, mut is_torn) = (None, whole.bytes < known.bytes);
        let mut reader = SegmentReader::open(self.storage, &self.partition.dir, &whole)?;
        loop {
            match reader.next() {
                Ok(Some((header, _))) if header.base_offset >= self.until => break,
                Ok(Some((header, _))) if !open && header.next_offset() > known.end => {
                    // Another partition's file was put in its place: what follows has these offsets.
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
                    if !reader.pass_damage()? || reader.offset() >= self.until {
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
            // Compaction may have taken the last ones.
            state.end = state.end.max(known.end);
        }
        self.partition.end = state.end;
        if state.bytes > 0 {
            self.partition.segments.push(Segment::sealed(state));
        }
        self.lose_to(known.end)
    }

    /// The records from the end up to there are gone.
    fn lose_to(&mut self, to: i64) -> Result<(), DiskError> {
        let gone = self.partition.end..to;
        if !gone.is_empty() {
            self.changed = true;
            pass(self.storage, &mut self.partition, to)?;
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

    /// Says what is lost of it.
    pub fn tell(&self, topic: &str, number: usize, lost: &mut Vec<String>) {
        lost.extend(told(topic, number, &self.lost));
        lost.extend(self.unsure_from.map(|offset| {
            format!(
                "how transactions ended that were open at offset {offset} of {topic}-{number}, if their markers are among what is \
                 gone: in this partition each ends as the next one of its producer does, and is aborted if there is none"
            )
        }));
    }
}

/// What is said of records that are gone.
pub(super) fn told(topic: &str, partition: usize, gone: &[Range<i64>]) -> Option<String> {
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

/// Has a partition go on at `to`: a consumer that is there already would otherwise miss what comes next. Readers pass what
/// is missing.
pub(super) fn pass(
    storage: &dyn Storage,
    partition: &mut Partition,
    to: i64,
) -> Result<(), DiskError> {
    let gap = gap(&(partition.end..to), &partition.producers);
    let from = std::mem::replace(&mut partition.end, to);
    if gap.is_empty() {
        return Ok(());
    }
    // Under a name that nothing else is appended to, whatever stands there.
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

/// Whether these offsets can have been given out: they are not too many to be true.
pub(super) fn may_be_gone(offsets: &Range<i64>) -> bool {
    offsets.end.saturating_sub(offsets.start) <= GAP_BATCHES_MAX * i64::from(i32::MAX)
}

/// Batches without records in the place of these offsets; none when they are too many to be true. The marker of an aborted
/// transaction is made anew: readers skip all that its producer has written until they meet one.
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
            // Of no time, as all that stands for what is gone.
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

/// A segment that is being written, under another name until it is whole.
struct Copy<'a> {
    storage: &'a dyn Storage,
    file: Arc<dyn File>,
    path: PathBuf,
    bytes: u64,
}

impl<'a> Copy<'a> {
    /// Begins with so many bytes of the file at `from`.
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

/// First offset, and how often it was rewritten.
fn segment_of(name: &str) -> Option<(i64, u32)> {
    let stem = name.strip_suffix(".log")?;
    match stem.split_once('.') {
        Some((base, rewrites)) => Some((base.parse().ok()?, rewrites.parse().ok()?)),
        None => Some((stem.parse().ok()?, 0)),
    }
}
