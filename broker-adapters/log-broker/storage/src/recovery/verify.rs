//! Checks every byte of a log that is not open, without changing anything.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::base::disk::Disk;
use crate::base::error::{Context, Damage, DiskError, OpenError};
use crate::base::layout::Layout;
use crate::base::storage::{Mode, Storage};
use crate::batch::{BatchHeader, Records, open};
use crate::limits::VERIFY_FINDINGS_MAX;
use crate::recovery::check_has_log;
use crate::recovery::state::State;
use crate::segment::index::Index;
use crate::segment::reader::{ReadError, SegmentReader};
use crate::tables::Tables;
use crate::tables::partition::{Partition, SegmentState};
use crate::wal::{Entry, Frame, WalScan};

/// What was found in a log's directory.
#[derive(Clone, Debug, Default)]
pub struct Verified {
    /// Topics as of the last checkpoint.
    pub topics: usize,
    /// Their partitions.
    pub partitions: usize,
    /// Their segments.
    pub segments: usize,
    /// Batches in those.
    pub batches: u64,
    /// Records in those.
    pub records: u64,
    /// Bytes of those.
    pub bytes: u64,
    /// Whole frames in the WAL after the checkpoint: they are replayed at the next start.
    pub frames: u64,
    /// The first corrupt position of each file. At most [`VERIFY_FINDINGS_MAX`].
    pub damage: Vec<Damage>,
    /// Problems that fix themselves or only waste space. At most [`VERIFY_FINDINGS_MAX`].
    pub notes: Vec<Damage>,
}

/// Checks the log in a directory of the machine's file system: every frame of the WAL, every batch
/// and every record of every segment, every index. Blocks for as long as it takes to read it all.
///
/// # Errors
/// If the log is open, or its checkpoint or another file cannot be read. Corrupt records are not an
/// error: see [`Verified::damage`].
pub fn verify(dir: &Path) -> Result<Verified, OpenError> {
    verify_on(&Disk, dir)
}

/// As [`verify`], on any storage.
///
/// # Errors
/// As [`verify`].
pub fn verify_on(storage: &dyn Storage, dir: &Path) -> Result<Verified, OpenError> {
    let layout = Layout {
        dir: dir.to_owned(),
    };
    check_has_log(storage, &layout)?;
    let _lock = match storage.lock(&layout.lock()) {
        Ok(lock) => Some(lock),
        Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => {
            return Err(OpenError::Locked { dir: layout.dir });
        }
        // A read-only directory has no other writer.
        Err(_) => None,
    };
    let state = State::load(storage, &layout)?.ok_or_else(|| OpenError::State {
        dir: layout.dir.clone(),
        problem: "it has no checkpoint".to_owned(),
    })?;
    let mut check = Check {
        storage,
        layout: &layout,
        found: Verified::default(),
    };
    check.wal(&state)?;
    let tables = state.tables(&layout);
    check.topics(&tables)?;
    check.leftovers(&tables)?;
    Ok(check.found)
}

struct Check<'a> {
    storage: &'a dyn Storage,
    layout: &'a Layout,
    found: Verified,
}

impl Check<'_> {
    fn damage(&mut self, damage: Damage) {
        if self.found.damage.len() < VERIFY_FINDINGS_MAX {
            self.found.damage.push(damage);
        }
    }

    fn note(&mut self, path: &Path, problem: impl Into<String>) {
        if self.found.notes.len() < VERIFY_FINDINGS_MAX {
            self.found.notes.push(Damage {
                path: path.to_owned(),
                position: 0,
                problem: problem.into(),
            });
        }
    }

    fn wal(&mut self, state: &State) -> Result<(), DiskError> {
        let mut scan = WalScan::new(self.storage, self.layout, state);
        while let Some(frame) = scan.next()? {
            self.found.frames += 1;
            if let Err(problem) = check_frame(&frame) {
                let (position, size) = (frame.header.position, state.wal_file_bytes);
                self.damage(Damage {
                    path: self.layout.wal_file(position / size),
                    position: position % size,
                    problem,
                });
            }
        }
        if let Some(damage) = scan.damage()? {
            self.damage(damage);
        }
        Ok(())
    }

    fn topics(&mut self, tables: &Tables) -> Result<(), DiskError> {
        self.found.topics = tables.topics.len();
        for topic in tables.topics.values() {
            for partition in &topic.partitions {
                self.found.partitions += 1;
                let compacts = topic.options.cleanup.compacts() || topic.options.expire;
                self.partition(partition, compacts)?;
            }
        }
        Ok(())
    }

    fn partition(&mut self, partition: &Partition, compacts: bool) -> Result<(), DiskError> {
        let states: Vec<_> = partition.segments.iter().map(|s| &s.state).collect();
        for state in &states {
            self.found.segments += 1;
            if let Err(error) = self.segment(&partition.dir, state) {
                match error {
                    ReadError::Damaged(damage) => self.damage(damage),
                    ReadError::Disk(error) => return Err(error),
                }
            }
        }
        // Only compaction leaves holes, by removing whole segments. The topic's earlier options are
        // unknown.
        for pair in states.windows(2) {
            let holes = compacts || pair.iter().any(|s| s.has_holes());
            if pair[0].end != pair[1].base && !holes {
                self.note(
                    &pair[1].path(&partition.dir),
                    format!(
                        "it starts at offset {}, but the previous segment ends at {}; this is \
                         expected if the topic was ever compacted",
                        pair[1].base, pair[0].end
                    ),
                );
            }
        }
        Ok(())
    }

    fn segment(&mut self, dir: &Path, state: &SegmentState) -> Result<(), ReadError> {
        let path = state.path(dir);
        let damage = |position, problem| Damage {
            path: path.clone(),
            position,
            problem,
        };
        let file = match self.storage.open(&path, Mode::Read) {
            Ok(file) => file,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                let text = format!("the file is missing (expected {} bytes)", state.bytes);
                return Err(damage(0, text).into());
            }
            Err(e) => return Err(DiskError::new("open", &path, e).into()),
        };
        let len = file.len().during("measure", &path)?;
        if len < state.bytes {
            let text = format!("the file is truncated: {} bytes were durable", state.bytes);
            return Err(damage(len, text).into());
        }
        let mut reader = SegmentReader::open(self.storage, dir, state)?;
        while let Some((header, batch)) = reader.next()? {
            self.found.batches += 1;
            self.found.records += header.records as u64;
            self.found.bytes += header.bytes as u64;
            let checked = check_records(&header, batch);
            checked.map_err(|problem| damage(reader.position() - header.bytes as u64, problem))?;
        }
        let (found, due) = (reader.offset(), state.end);
        if found != due && !(state.has_holes() && found < due) {
            let text = format!("it ends at offset {found} instead of {due}");
            return Err(damage(state.bytes, text).into());
        }
        self.index(dir, state)?;
        Ok(())
    }

    fn index(&mut self, dir: &Path, state: &SegmentState) -> Result<(), DiskError> {
        let path = state.index_path(dir);
        let Some(stored) = Index::load(self.storage, &path, state.bytes) else {
            if self.storage.open(&path, Mode::Read).is_ok() {
                self.note(
                    &path,
                    "the index does not match its segment and is rebuilt when needed",
                );
            }
            return Ok(());
        };
        let segment = state.path(dir);
        let file = self.storage.open(&segment, Mode::Read);
        let file = file.during("open", &segment)?;
        if !stored.is_right(&*file, &segment, state.base, state.has_holes())? {
            self.damage(Damage {
                path,
                position: 0,
                problem: "the index points to wrong positions. Hint: delete it".to_owned(),
            });
        }
        Ok(())
    }

    /// Reports the files that the checkpoint does not list. The next start removes those that the
    /// WAL does not list either.
    fn leftovers(&mut self, tables: &Tables) -> Result<(), DiskError> {
        let known: BTreeSet<PathBuf> = tables
            .topics
            .values()
            .flat_map(|t| &t.partitions)
            .flat_map(|p| p.segments.iter().map(move |s| (p, &s.state)))
            .flat_map(|(p, s)| [s.path(&p.dir), s.index_path(&p.dir)])
            .collect();
        let topics = self.layout.topics();
        for topic in self.storage.list(&topics).during("list", &topics)? {
            let topic = topics.join(topic);
            for partition in self.storage.list(&topic).during("list", &topic)? {
                let dir = topic.join(partition);
                for name in self.storage.list(&dir).during("list", &dir)? {
                    let path = dir.join(name);
                    if !known.contains(&path) {
                        self.note(&path, "the checkpoint does not reference it");
                    }
                }
            }
        }
        Ok(())
    }
}

fn check_frame(frame: &Frame) -> Result<(), String> {
    let entries = frame.entries().ok_or("its entries cannot be read")?;
    let mut rest = frame.data();
    for entry in &entries {
        let Entry::Append { data_len, .. } = entry else {
            continue;
        };
        let batches = rest.split_at_checked(*data_len as usize);
        let (mut batches, tail) = batches.ok_or("its lengths are inconsistent")?;
        rest = tail;
        while !batches.is_empty() {
            let header = BatchHeader::verify(batches).map_err(|e| e.to_string())?;
            check_records(&header, batches)?;
            batches = &batches[header.bytes..];
        }
    }
    Ok(())
}

/// Checks that every record is readable and has a valid offset.
fn check_records(header: &BatchHeader, batch: &[u8]) -> Result<(), String> {
    let opened = open(batch).map_err(|e| e.to_string())?;
    let (mut last, mut count) = (header.base_offset - 1, 0);
    for record in Records::new(&opened).map_err(|e| e.to_string())? {
        let record = record.map_err(|e| e.to_string())?;
        if record.offset <= last || record.offset >= header.next_offset() {
            return Err(format!("record {count} has offset {}", record.offset));
        }
        last = record.offset;
        count += 1;
    }
    match count == header.records {
        true => Ok(()),
        false => Err(format!("it has {count} records, not {}", header.records)),
    }
}
