//! Writes batches to the ends of segment files, for the writer and for recovery alike.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use crate::base::error::{Context, DiskError};
use crate::base::storage::{File, Mode, Storage};
use crate::limits::{SEGMENT_BYTES, SEGMENTS_MAX};
use crate::tables::partition::{index_path, segment_path};
use crate::tables::shared::Unsynced;
use crate::tables::{Tables, Written};

/// Segment writes of one frame. They are not visible, and not synced, until the frame is applied;
/// one that is dropped leaves bytes after a segment's end that the next one overwrites.
pub(crate) struct SegmentWriter<'a> {
    storage: &'a dyn Storage,
    tables: &'a Tables,
    ends: BTreeMap<(Arc<str>, u32), End>,
    /// Every file written to.
    pub touched: BTreeMap<OsString, Unsynced>,
    /// Directories in which a file was created.
    pub dirs: Vec<PathBuf>,
    /// Whether a file was opened.
    pub opened: bool,
}

/// Where the next batch of a partition goes.
#[derive(Clone)]
pub(crate) struct End {
    base: i64,
    bytes: u64,
    file: Arc<dyn File>,
    path: PathBuf,
}

impl End {
    /// Writes `data` at `behind` bytes past this end.
    pub fn write(&self, behind: u64, data: &[u8]) -> Result<(), DiskError> {
        self.file
            .write_at(&[IoSlice::new(data)], self.bytes + behind)
            .during("write", &self.path)
    }
}

impl<'a> SegmentWriter<'a> {
    /// A writer at the ends that `tables` know.
    pub fn new(storage: &'a dyn Storage, tables: &'a Tables) -> Self {
        Self {
            storage,
            tables,
            ends: BTreeMap::new(),
            touched: BTreeMap::new(),
            dirs: Vec::new(),
            opened: false,
        }
    }

    /// Writes `data`, whole batches of which the first has offset `first`, at the end of a
    /// partition that exists.
    pub fn write<'d>(
        &mut self,
        topic: &Arc<str>,
        partition: u32,
        first: i64,
        data: &'d [u8],
    ) -> Result<Written<'d>, DiskError> {
        let end = self.place(topic, partition, first, data.len())?;
        end.write(0, data)?;
        Ok(self.written(topic, partition, end, data))
    }

    /// Chooses the segment and position for an append of this size.
    pub fn place(
        &mut self,
        topic: &Arc<str>,
        partition: u32,
        first: i64,
        bytes: usize,
    ) -> Result<End, DiskError> {
        let end = match self.ends.remove(&(topic.clone(), partition)) {
            Some(end) => end,
            None => self.current(topic, partition, first)?,
        };
        let limit = self
            .tables
            .topics
            .get(topic)
            .map_or(u64::MAX, |t| t.options.segment_bytes);
        // Each segment adds a line to every checkpoint, so a log with too many ignores small
        // segment sizes.
        let limit = match self.tables.counts.segments < SEGMENTS_MAX {
            true => limit,
            false => limit.max(SEGMENT_BYTES),
        };
        match end.bytes > 0 && end.bytes + bytes as u64 > limit {
            true => self.begin(topic, partition, first),
            false => Ok(end),
        }
    }

    /// Records that `data` was written at its chosen position.
    pub fn written<'d>(
        &mut self,
        topic: &Arc<str>,
        partition: u32,
        mut end: End,
        data: &'d [u8],
    ) -> Written<'d> {
        end.bytes += data.len() as u64;
        let touched = self.touched.entry(end.path.clone().into());
        let touched = touched.or_insert_with(|| Unsynced {
            file: end.file.clone(),
            bytes: 0,
        });
        touched.bytes += data.len() as u64;
        let written = Written {
            base: end.base,
            file: end.file.clone(),
            data,
        };
        self.ends.insert((topic.clone(), partition), end);
        written
    }

    /// The segment that is appended to, or a new one.
    fn current(&mut self, topic: &str, partition: u32, first: i64) -> Result<End, DiskError> {
        let known = self.tables.partition(topic, partition);
        let Some((p, last)) = known.and_then(|p| Some((p, p.segments.last()?))) else {
            return self.begin(topic, partition, first);
        };
        if last.state.rewrites > 0 || last.state.closed {
            return self.begin(topic, partition, first);
        }
        let path = segment_path(&p.dir, last.state.base);
        let file = match &last.file {
            Some(file) => file.clone(),
            None => {
                self.opened = true;
                self.storage
                    .open(&path, Mode::Write)
                    .during("open", &path)?
            }
        };
        Ok(End {
            base: last.state.base,
            bytes: last.state.bytes,
            file,
            path,
        })
    }

    /// Starts a segment. An existing file with this name never became durable, or recovery is
    /// rewriting it with the same bytes. It is not truncated, because the freed space might not be
    /// available again.
    fn begin(&mut self, topic: &str, partition: u32, first: i64) -> Result<End, DiskError> {
        let known = self.tables.partition(topic, partition);
        let dir = known.map(|p| p.dir.clone()).unwrap_or_default();
        self.storage.create_dir(&dir).during("create", &dir)?;
        let path = segment_path(&dir, first);
        let file = self
            .storage
            .open(&path, Mode::Write)
            .during("create", &path)?;
        // A stale index must not be mistaken for the new segment's.
        let _ = self.storage.remove(&index_path(&dir, first));
        self.dirs.push(dir);
        self.opened = true;
        Ok(End {
            base: first,
            bytes: 0,
            file,
            path,
        })
    }
}
