//! Replays the WAL after the checkpoint during a repair. After a power loss, the segments lack this
//! data.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::partition::{loss_text, skip_to};
use super::topics::{WalTopics, delete_predecessor};
use super::transactions::settle;
use crate::base::error::{Context, DiskError};
use crate::base::layout::Layout;
use crate::base::storage::{File, Mode, Storage};
use crate::batch::{BatchHeader, HEADER_BYTES};
use crate::recovery::inspect_segment;
use crate::recovery::state::State;
use crate::segment::write::SegmentWriter;
use crate::tables::Tables;
use crate::tables::partition::{Partition, segment_path};
use crate::tables::producer::Producer;
use crate::tables::shared::{Dirty, Unsynced};
use crate::wal::{Entry, WalScan};
use crate::writer::syncing::sync_dirty;

/// By topic and partition.
pub(super) type FirstOffsets = HashMap<(Arc<str>, u32), i64>;

/// Each partition's first offset in the WAL after the position in `head`. After a power loss,
/// segments may hold garbage from there on.
pub(super) fn first_offsets(
    storage: &dyn Storage,
    layout: &Layout,
    head: &State,
) -> Result<FirstOffsets, DiskError> {
    let (mut scan, mut first) = (WalScan::new(storage, layout, head), FirstOffsets::new());
    while let Some(frame) = scan.next()? {
        let entries = frame.entries().unwrap_or_default();
        entries.into_iter().for_each(|e| note_first(&mut first, e));
    }
    Ok(first)
}

/// Records an entry's offset if it is the first append to its partition.
pub(super) fn note_first(first: &mut FirstOffsets, entry: Entry) {
    match entry {
        Entry::Append {
            topic,
            partition,
            first_offset,
            ..
        } => drop(first.entry((topic, partition)).or_insert(first_offset)),
        // What follows is for another topic of that name.
        Entry::TopicDeleted { name, .. } => first.retain(|(topic, _), _| *topic != name),
        _ => {}
    }
}

/// The batches of the next append entry of a frame.
pub(super) fn take_run<'d>(data: &mut &'d [u8], data_len: u32) -> &'d [u8] {
    let (run, rest) = data.split_at((data_len as usize).min(data.len()));
    *data = rest;
    run
}

/// Whether the WAL file in which replay starts is missing or truncated. Only the segments then show
/// what was written since.
pub(super) fn lacks_beginning(
    storage: &dyn Storage,
    layout: &Layout,
    head: &State,
) -> Result<bool, DiskError> {
    let lacking = WalScan::new(storage, layout, head).lacks_beginning()?;
    Ok(lacking.is_some())
}

/// Whether a durable frame is unreadable, or refers to a missing segment.
pub(super) fn is_damaged(
    storage: &dyn Storage,
    layout: &Layout,
    head: &State,
) -> Result<bool, DiskError> {
    let mut scan = WalScan::new(storage, layout, head);
    while let Some(frame) = scan.next()? {
        for entry in frame.entries().unwrap_or_default() {
            if lacks_segment(storage, layout, &entry)? {
                return Ok(true);
            }
        }
    }
    Ok(scan.damage()?.is_some())
}

/// Whether a compacted segment's file is missing or truncated. Its sources remain until the next
/// checkpoint.
fn lacks_segment(storage: &dyn Storage, layout: &Layout, entry: &Entry) -> Result<bool, DiskError> {
    let Entry::Compacted {
        topic,
        id,
        partition,
        segment,
    } = entry
    else {
        return Ok(false);
    };
    let dir = layout.topic(topic, *id).join(partition.to_string());
    let damage = inspect_segment(storage, &segment.path(&dir), segment.bytes)?;
    Ok(segment.bytes > 0 && damage.is_some())
}

/// Replays the frames after the position in `head` into tables rebuilt from the segments. Returns
/// their end, or `None` if there are none, in which case nothing confirms `head`.
pub(super) fn replay(
    storage: &dyn Storage,
    layout: &Layout,
    head: &State,
    tables: &mut Tables,
    lost: &mut Vec<String>,
) -> Result<Option<u64>, DiskError> {
    let (mut scan, mut end) = (WalScan::new(storage, layout, head), None);
    let (mut dirty, mut is_damaged) = (Dirty::default(), false);
    let (wal_topics, mut orphans) = (WalTopics::of(scan.clone())?, BTreeSet::new());
    loop {
        let Some(frame) = scan.next()? else {
            let damage = scan.damage()?;
            is_damaged |= damage.is_some();
            lost.extend(damage.iter().map(|damage| format!(
                "what one or more syncs had written, but for the records that are in the segments: {damage}"
            )));
            let goes_on = damage.is_some() && scan.skip_damage()?;
            if is_damaged {
                wal_topics.adopt(storage, layout, tables, lost)?;
                settle(storage, layout, &scan, tables, &mut dirty, lost)?;
            }
            match goes_on {
                true => continue,
                false => break,
            }
        };
        let entries = frame.entries().ok_or_else(|| {
            let text =
                "it contains data that this binary does not support, so only the release that \
                 wrote it can repair it";
            io::Error::new(io::ErrorKind::InvalidData, text)
        });
        let entries = entries.during("read", &layout.wal())?;
        let (mut rest, at) = (frame.data(), frame.header.end());
        for entry in entries {
            if is_damaged {
                apply_prerequisites(layout, tables, &entry, &mut orphans);
            }
            match &entry {
                // The files already show the compaction's result.
                Entry::Compacted { .. } => continue,
                Entry::Append {
                    topic,
                    partition,
                    data_len,
                    ..
                } => {
                    let data = take_run(&mut rest, *data_len);
                    append(storage, tables, &mut dirty, (topic, *partition), data, lost)?;
                }
                _ => {
                    let entry = std::slice::from_ref(&entry);
                    let pending_cleanup =
                        tables.apply(layout, entry, &[], frame.header.wall_ms, at);
                    dirty.note_cleanup(pending_cleanup);
                }
            }
        }
        end = Some(at);
    }
    if is_damaged {
        let orphans = orphans.into_iter();
        let orphans = orphans.filter(|(topic, number)| tables.partition(topic, *number).is_none());
        lost.extend(orphans.map(|(topic, number)| {
            format!(
                "all records of {topic}-{number}, which has no directory and whose creation is lost"
            )
        }));
        // A partition's last append may be lost, with no later frame to reveal that.
        let topics = tables.topics.iter();
        let topics = topics.map(|(name, topic)| (name.clone(), topic.partitions.len() as u32));
        for (name, partitions) in topics.collect::<Vec<_>>() {
            for number in 0..partitions {
                let caught_up = tables.change(&name, number, |partition| {
                    catch_up(storage, &mut dirty, partition, i64::MAX)
                });
                caught_up.unwrap_or(Ok(()))?;
            }
        }
    }
    sync_dirty(storage, layout, &dirty)?;
    Ok(end)
}

/// Applies the changes that this entry requires and that a lost frame must have made. If it appends
/// to an unknown partition, adds that to `orphans`.
fn apply_prerequisites(
    layout: &Layout,
    tables: &mut Tables,
    entry: &Entry,
    orphans: &mut BTreeSet<(Arc<str>, u32)>,
) {
    match entry {
        Entry::Topic { name, id, .. } => delete_predecessor(layout, tables, name, *id),
        Entry::TopicDeleted { name, .. } => orphans.retain(|(topic, _)| topic != name),
        Entry::Append {
            topic, partition, ..
        } if tables.partition(topic, *partition).is_none() => {
            orphans.insert((topic.clone(), *partition));
        }
        // Otherwise its transactions' offsets would not commit with their records. No transactional
        // id survives the repair.
        Entry::TransactionAdd { id, .. } if tables.transactions.get(id).is_none() => {
            let nobody = Producer { id: -1, epoch: 0 };
            tables.transactions.init(id, nobody, None, 0, 0, &None);
        }
        _ => {}
    }
}

/// Appends those of some batches that the partition lacks.
fn append(
    storage: &dyn Storage,
    tables: &mut Tables,
    dirty: &mut Dirty,
    (topic, number): (&Arc<str>, u32),
    mut data: &[u8],
    lost: &mut Vec<String>,
) -> Result<(), DiskError> {
    let Some(end) = tables.partition(topic, number).map(|p| p.end) else {
        return Ok(());
    };
    let next = loop {
        match BatchHeader::parse(data) {
            Ok(header) if header.next_offset() <= end => {
                data = data.get(header.bytes..).unwrap_or_default();
            }
            Ok(header) => break header.base_offset,
            Err(_) => return Ok(()),
        }
    };
    let caught_up = tables.change(topic, number, |partition| {
        catch_up(storage, dirty, partition, next)?;
        let end = partition.end;
        if next > end {
            let gone = end..next;
            lost.extend(loss_text(
                topic,
                number as usize,
                std::slice::from_ref(&gone),
            ));
            skip_to(storage, partition, next)?;
        }
        Ok(())
    });
    caught_up.unwrap_or(Ok(()))?;
    write(storage, tables, dirty, (topic, number), next, data)
}

/// Writes batches to the end of a partition, of which `first` is the first offset.
pub(super) fn write(
    storage: &dyn Storage,
    tables: &mut Tables,
    dirty: &mut Dirty,
    (topic, number): (&Arc<str>, u32),
    first: i64,
    data: &[u8],
) -> Result<(), DiskError> {
    let mut segments = SegmentWriter::new(storage, tables);
    let written = segments.write(topic, number, first, data)?;
    dirty.note(segments.touched, segments.dirs);
    tables.change(topic, number, |partition| {
        partition.extend(written.base, &written.file, written.data, crate::wall_ms());
        // Limit the number of open files.
        partition.close_idle();
    });
    Ok(())
}

/// Recovers the batches that the WAL lost from the segments, which received them too.
fn catch_up(
    storage: &dyn Storage,
    dirty: &mut Dirty,
    partition: &mut Partition,
    to: i64,
) -> Result<(), DiskError> {
    while catch_up_one(storage, dirty, partition, to)? {}
    Ok(())
}

/// Recovers the next such batch, and returns whether there was one.
pub(super) fn catch_up_one(
    storage: &dyn Storage,
    dirty: &mut Dirty,
    partition: &mut Partition,
    to: i64,
) -> Result<bool, DiskError> {
    let end = partition.end;
    if end >= to {
        return Ok(false);
    }
    let last = partition.segments.last();
    let last = last.map(|s| (s.state.base, s.state.path(&partition.dir), s.state.bytes));
    let next = (end, segment_path(&partition.dir, end), 0);
    for (base, path, at) in last.into_iter().chain([next]) {
        let Some((file, batch)) = batch_at(storage, &path, at)? else {
            continue;
        };
        let header = BatchHeader::verify(&batch);
        if header.is_ok_and(|h| h.base_offset == end && h.next_offset() <= to) {
            partition.extend(base, &file, &batch, crate::wall_ms());
            partition.close_idle();
            let written = Unsynced { file, bytes: 0 };
            dirty.note([(path.into(), written)].into(), []);
            return Ok(true);
        }
    }
    Ok(false)
}

/// A batch and its file.
type Stored = (Arc<dyn File>, Vec<u8>);

/// Reads the batch at position `at`, if there is one.
fn batch_at(storage: &dyn Storage, path: &Path, at: u64) -> Result<Option<Stored>, DiskError> {
    let file = match storage.open(path, Mode::Read) {
        Ok(file) => file,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(DiskError::new("open", path, e)),
    };
    let mut head = [0; HEADER_BYTES];
    file.read_at(&mut head, at).during("read", path)?;
    let Ok(header) = BatchHeader::parse(&head) else {
        return Ok(None);
    };
    let mut batch = vec![0; header.bytes];
    let read = file.read_at(&mut batch, at).during("read", path)?;
    Ok((read == batch.len()).then_some((file, batch)))
}
