//! Recovery: loads the last checkpoint, then replays the WAL after it.
//!
//! Everything is checked before anything is changed. If nothing is corrupt, the frames are
//! rewritten to the segments, even if they seem to be there, and synced with a checkpoint of the
//! next generation. After a failed sync the page cache can show data that the disk lacks, so only
//! rewritten data is known to be durable. If anything is corrupt, nothing is written, so that the
//! next start and a repair see the same files.
//!
//! The same steps upgrade a log of format 1. Its segments need no change, and the new checkpoint
//! has format 2. Renaming that checkpoint is the single atomic step of the upgrade: the frames of
//! format 1 belong to the previous generation and are never read again.

pub(crate) mod records;
pub(crate) mod repair;
pub(crate) mod state;
pub(crate) mod verify;
pub(crate) mod view;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;

use crate::base::error::{Context, Damage, DiskError, OpenError};
use crate::base::format::Format;
use crate::base::layout::{Layout, wal_number};
use crate::base::storage::{Mode, Storage};
use crate::recovery::state::State;
use crate::recovery::view::read_only;
use crate::segment::write::SegmentWriter;
use crate::tables::Tables;
use crate::tables::partition::Partition;
use crate::tables::shared::{Dirty, Identity};
use crate::wal::{Entry, WalScan};
use crate::writer::syncing::sync_dirty;

/// A recovered log.
pub(crate) struct Recovered {
    pub tables: Tables,
    pub identity: Identity,
    /// Set if durable data is corrupt.
    pub damage: Option<Damage>,
    /// Frames that were replayed.
    pub frames: u64,
}

/// Recovers the log in `layout`, or creates it.
pub(crate) fn recover(
    storage: &Arc<dyn Storage>,
    layout: &Layout,
    wal_file_bytes: u64,
) -> Result<Recovered, OpenError> {
    let state = match State::load(&**storage, layout)? {
        Some(state) => state,
        None => create(&**storage, layout, wal_file_bytes)?,
    };
    let (mut recovered, dirty) = check_and_replay(storage, layout, &state)?;
    if recovered.damage.is_none() {
        recovered.identity.generation += 1;
        recovered.tables.producer_ids.resume(crate::wall_ms());
        let (tables, identity) = (&mut recovered.tables, recovered.identity);
        let before = state.wal_position / state.wal_file_bytes;
        finish(&**storage, layout, tables, identity, (&dirty, before))?;
        if state.format == Format::V1 {
            let (dir, to) = (layout.dir.display(), Format::CURRENT);
            tracing::info!(%dir, "upgraded the log from format 1 to format {to}");
        }
    }
    Ok(recovered)
}

/// Checks everything, and replays the frames after the checkpoint into the segments and tables. If
/// anything is corrupt, only the tables change.
fn check_and_replay(
    storage: &Arc<dyn Storage>,
    layout: &Layout,
    state: &State,
) -> Result<(Recovered, Dirty), OpenError> {
    let mut tables = state.tables(layout);
    let wal = wal_damage(&**storage, layout, state)?;
    let damage = wal.or(inspect(&**storage, &tables)?);
    let storage = match damage {
        None => storage.clone(),
        Some(_) => read_only(storage.clone()),
    };
    let (dirty, frames) = replay(&*storage, layout, state, &mut tables)?;
    // Also check the segments that compaction created after the checkpoint.
    let made = inspect(&*storage, &tables)?;
    let recovered = Recovered {
        tables,
        identity: Identity {
            log_id: state.log_id,
            seed: state.seed(),
            generation: state.generation,
            wal_file_bytes: state.wal_file_bytes,
        },
        damage: damage.or(made),
        frames,
    };
    Ok((recovered, dirty))
}

/// Finds corruption in the WAL after the checkpoint. Rejects a WAL with an unknown entry before the
/// replay writes anything.
fn wal_damage(
    storage: &dyn Storage,
    layout: &Layout,
    state: &State,
) -> Result<Option<Damage>, OpenError> {
    let mut scan = WalScan::new(storage, layout, state);
    while let Some(frame) = scan.next()? {
        frame.known_entries(layout)?;
    }
    let damage = scan.damage()?;
    // A process that has the log open may have appended since this position was read.
    let goes_on = damage.is_some() && scan.next()?.is_some();
    Ok(damage.filter(|_| !goes_on))
}

/// Rejects a log of a newer format. Callers run this before they take the lock, which can create a
/// file.
pub(crate) fn check_format(storage: &dyn Storage, layout: &Layout) -> Result<(), OpenError> {
    let path = layout.state();
    let file = match storage.open(&path, Mode::Read) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        file => file.during("open", &path)?,
    };
    let mut head = [0; Format::HEAD_BYTES];
    let read = file.read_at(&mut head, 0).during("read", &path)?;
    Format::reject_newer(&head[..read], &layout.dir)
}

/// Rejects a directory without a log before creating anything in it: that is a wrong path, not
/// corruption. Also rejects a log of a newer format.
pub(crate) fn check_has_log(storage: &dyn Storage, layout: &Layout) -> Result<(), OpenError> {
    let dir = &layout.dir;
    let list = |folder: &Path| storage.list(folder).during("list", folder);
    let has_state = list(dir)?.iter().any(|n| dir.join(n) == layout.state());
    if has_state || !list(&layout.topics())?.is_empty() || !list(&layout.wal())?.is_empty() {
        return check_format(storage, layout);
    }
    Err(OpenError::NoLog { dir: dir.clone() })
}

/// As [`recover`], but only in memory, for a log that another process may have open. Also returns
/// whether the checkpoint stayed the same.
pub(crate) fn survey(
    storage: &Arc<dyn Storage>,
    layout: &Layout,
) -> Result<(Recovered, bool), OpenError> {
    check_has_log(&**storage, layout)?;
    let load = || {
        State::load(&**storage, layout)?.ok_or_else(|| OpenError::State {
            dir: layout.dir.clone(),
            problem: "it has no checkpoint".to_owned(),
        })
    };
    let state = load()?;
    let (recovered, _) = check_and_replay(storage, layout, &state)?;
    let now = load()?;
    let still = (now.generation, now.wal_position) == (state.generation, state.wal_position);
    Ok((recovered, still))
}

fn create(storage: &dyn Storage, layout: &Layout, wal_file_bytes: u64) -> Result<State, OpenError> {
    for dir in [layout.wal(), layout.topics()] {
        if !storage.list(&dir).during("list", &dir)?.is_empty() {
            return Err(OpenError::State {
                dir: layout.dir.clone(),
                problem: format!("it has no checkpoint but {} is not empty", dir.display()),
            });
        }
        storage.create_dir(&dir).during("create", &dir)?;
    }
    tracing::info!(dir = %layout.dir.display(), "found no existing log; created an empty one");
    let state = State::fresh(wal_file_bytes);
    state.save(storage, layout)?;
    // The directory itself must be found again after a power loss.
    for dir in layout.dir.ancestors().skip(1) {
        let here = Path::new(".");
        let dir = if dir.as_os_str().is_empty() {
            here
        } else {
            dir
        };
        match storage.sync_dir(dir) {
            Err(e) if e.kind() == std::io::ErrorKind::PermissionDenied => break,
            other => other.during("sync", dir)?,
        }
    }
    Ok(state)
}

/// Checks that the segments have the sizes that the checkpoint records.
fn inspect(storage: &dyn Storage, tables: &Tables) -> Result<Option<Damage>, DiskError> {
    let mut first = None;
    for partition in tables.topics.values().flat_map(|t| &t.partitions) {
        first = first.or(inspect_partition(storage, partition)?);
    }
    Ok(first)
}

fn inspect_partition(
    storage: &dyn Storage,
    partition: &Partition,
) -> Result<Option<Damage>, DiskError> {
    let mut first = None;
    for segment in &partition.segments {
        let path = segment.state.path(&partition.dir);
        let damage = inspect_segment(storage, &path, segment.state.bytes)?;
        first = first.or(damage);
    }
    Ok(first)
}

fn inspect_segment(
    storage: &dyn Storage,
    path: &Path,
    bytes: u64,
) -> Result<Option<Damage>, DiskError> {
    let damage = |position, problem| {
        Ok(Some(Damage {
            path: path.to_owned(),
            position,
            problem,
        }))
    };
    let file = match storage.open(path, Mode::Read) {
        Ok(file) => file,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            return damage(0, format!("the file is missing (expected {bytes} bytes)"));
        }
        Err(e) => return Err(DiskError::new("open", path, e)),
    };
    let len = file.len().during("measure", path)?;
    if len < bytes {
        return damage(
            len,
            format!("the file is truncated: {bytes} bytes were durable"),
        );
    }
    Ok(None)
}

/// Replays every intact frame.
fn replay(
    storage: &dyn Storage,
    layout: &Layout,
    state: &State,
    tables: &mut Tables,
) -> Result<(Dirty, u64), OpenError> {
    let (mut dirty, mut frames) = (Dirty::default(), 0);
    let mut scan = WalScan::new(storage, layout, state);
    while let Some(frame) = scan.next()? {
        let bad = |problem: &str| OpenError::State {
            dir: layout.dir.clone(),
            problem: format!("the WAL frame at {}: {problem}", frame.header.position),
        };
        let entries = frame.known_entries(layout)?;
        let (mut rest, mut written) = (frame.data(), Vec::new());
        let mut segments = SegmentWriter::new(storage, tables);
        for entry in &entries {
            let Entry::Append {
                topic,
                partition,
                first_offset,
                data_len,
            } = entry
            else {
                continue;
            };
            let data = rest.split_at_checked(*data_len as usize);
            let (data, tail) = data.ok_or_else(|| bad("its lengths are inconsistent"))?;
            rest = tail;
            written.push(segments.write(topic, *partition, *first_offset, data)?);
        }
        let waiting = dirty.note(segments.touched, segments.dirs);
        if waiting > storage.open_files_max() {
            sync_dirty(storage, layout, &dirty)?;
            dirty.files.clear();
            dirty.dirs.clear();
        }
        tables.bound_open_segments(storage.open_files_max());
        let pending_cleanup = tables.apply(
            layout,
            &entries,
            &written,
            frame.header.wall_ms,
            frame.header.end(),
        );
        dirty.note_cleanup(pending_cleanup);
        frames += 1;
    }
    Ok((dirty, frames))
}

/// Writes the replayed tables as the new checkpoint. Until then, only WAL files below `before`, the
/// previous checkpoint's file, may be released.
fn finish(
    storage: &dyn Storage,
    layout: &Layout,
    tables: &mut Tables,
    identity: Identity,
    (dirty, before): (&Dirty, u64),
) -> Result<(), OpenError> {
    sync_dirty(storage, layout, dirty)?;
    // The WAL continues with an unused file number, so no frame of an earlier start has a valid
    // position in it.
    let dir = layout.wal();
    // The whole directory may have been lost, which a repair has reported.
    storage.create_dir(&dir).during("create", &dir)?;
    let names = storage.list(&dir).during("list", &dir)?;
    let unused = names.iter().filter_map(|name| wal_number(name)).max();
    let number = unused.map_or(0, |n| n + 1);
    tables.position = number * identity.wal_file_bytes;
    let mut state = State::of(
        tables,
        identity.log_id,
        identity.generation,
        identity.wal_file_bytes,
    );
    // From now on, the absence of this file means corruption. It is a placeholder, and is replaced
    // before use.
    let (next, path) = (layout.wal_next(), layout.wal_file(number));
    let file = storage.open(&next, Mode::Truncate);
    let file = file.during("create", &next)?;
    let sized = file.set_len(identity.wal_file_bytes);
    sized.and_then(|()| file.sync()).during("extend", &next)?;
    storage.rename(&next, &path).during("rename", &next)?;
    storage.sync_dir(&dir).during("sync", &dir)?;
    state.wal_begun = true;
    match state.save(storage, layout) {
        Err(full) if full.is_full() => {
            remove_spare_wal(storage, layout, before)?;
            state.save(storage, layout)?
        }
        saved => saved?,
    };
    remove_deleted(storage, layout, tables)?;
    remove_orphans(storage, tables)?;
    Ok(())
}

/// Frees disk space by removing all but one of the spare WAL files below a checkpoint.
fn remove_spare_wal(
    storage: &dyn Storage,
    layout: &Layout,
    checkpoint: u64,
) -> Result<(), DiskError> {
    let dir = layout.wal();
    let names = storage.list(&dir).during("list", &dir)?;
    let below = names.iter().filter_map(|name| wal_number(name));
    for number in below.filter(|number| *number < checkpoint).skip(1) {
        let path = layout.wal_file(number);
        storage.remove(&path).during("remove", &path)?;
    }
    Ok(())
}

/// Removes the directories of topics that were deleted.
fn remove_deleted(
    storage: &dyn Storage,
    layout: &Layout,
    tables: &Tables,
) -> Result<(), DiskError> {
    let known: BTreeSet<&PathBuf> = tables.topics.values().map(|t| &t.dir).collect();
    let all = layout.topics();
    for topic in storage.list(&all).during("list", &all)? {
        // Anything else is not ours.
        let ours = topic
            .rsplit('.')
            .next()
            .is_some_and(|id| Uuid::try_parse(id).is_ok());
        let topic = all.join(topic);
        if !ours || known.contains(&topic) {
            continue;
        }
        for partition in storage.list(&topic).during("list", &topic)? {
            let partition = topic.join(partition);
            for name in storage.list(&partition).during("list", &partition)? {
                let path = partition.join(name);
                storage.remove(&path).during("remove", &path)?;
            }
            storage
                .remove_dir(&partition)
                .during("remove", &partition)?;
        }
        storage.remove_dir(&topic).during("remove", &topic)?;
    }
    Ok(())
}

/// Truncates segments to their recorded ends, and removes unreferenced ones. Those belong to frames
/// that never became durable, or were dropped by retention.
fn remove_orphans(storage: &dyn Storage, tables: &Tables) -> Result<(), DiskError> {
    let partitions = tables.topics.values().flat_map(|t| &t.partitions);
    for partition in partitions {
        let dir = &partition.dir;
        let states = || partition.segments.iter().map(|s| &s.state);
        let known: BTreeSet<PathBuf> = states()
            .flat_map(|s| [s.path(dir), s.index_path(dir)])
            .collect();
        for name in storage.list(dir).during("list", dir)? {
            let path = dir.join(&name);
            if !known.contains(&path) {
                storage.remove(&path).during("remove", &path)?;
            }
        }
        if let Some(last) = states().next_back() {
            let path = last.path(dir);
            let file = storage.open(&path, Mode::Write).during("open", &path)?;
            if file.len().during("measure", &path)? > last.bytes {
                file.set_len(last.bytes).during("cut", &path)?;
            }
        }
    }
    Ok(())
}
