//! Rebuilds topics and partitions from their files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::id_of;
use super::partition::{Rebuild, loss_text, skip_to};
use super::salvage::Salvaged;
use super::wal::FirstOffsets;
use crate::base::error::{Context, DiskError};
use crate::base::layout::Layout;
use crate::base::storage::Storage;
use crate::tables::partition::Partition;
use crate::tables::snapshot::PartitionRecord;
use crate::tables::topic::TopicOptions;
use crate::tables::{Tables, Topic};

/// Every topic that has a directory, by name.
pub(super) fn topics(
    storage: &dyn Storage,
    layout: &Layout,
    salvaged: &Salvaged,
    in_wal: &FirstOffsets,
    lost: &mut Vec<String>,
) -> Result<BTreeMap<Arc<str>, Topic>, DiskError> {
    let all = layout.topics();
    let (mut topics, mut undeleted, mut unsure) = (BTreeMap::new(), Vec::new(), Vec::new());
    let mut folders = storage.list(&all).during("list", &all)?;
    folders.extend(missing_folders(layout, salvaged, &folders));
    for folder in folders {
        let Some(id) = id_of(&folder) else {
            // Not ours.
            continue;
        };
        let dir = all.join(&folder);
        let held = partitions_in(storage, &dir)?;
        // Trust the directory's name, because any character of the checkpoint may be corrupt.
        let mut records = salvaged.topics.iter();
        let record = records.find(|topic| layout.topic(&topic.name, id) == dir && topic.id == id);
        let options = record.map(|topic| TopicOptions {
            partitions: held.max(topic.partitions.len() as u32),
            ..topic.options.clone()
        });
        let options = options.or_else(|| salvaged.options(id));
        let options = options.unwrap_or_else(|| unconfigured(&folder, held, lost));
        let name = match record {
            Some(topic) => topic.name.clone(),
            None => folder.rsplit_once('.').map_or("", |(name, _)| name).into(),
        };
        // A deleted topic's directory may remain after the topic was recreated.
        if record.is_none() && topics.contains_key(&name) {
            continue;
        }
        if record.is_none() {
            unsure.push(name.to_string());
        }
        let mut topic = Topic::new(layout, &name, id, options);
        let known = record.map_or(&[][..], |topic| &topic.partitions);
        for (number, partition) in topic.partitions.iter_mut().enumerate() {
            let in_wal = in_wal.get(&(name.clone(), number as u32));
            let until = in_wal.copied().unwrap_or(i64::MAX);
            let mut rebuild = Rebuild::new(storage, &partition.dir, until);
            let known = known.get(number);
            if let Some(known) = known.filter(|_| salvaged.is_as_written) {
                let mut before = Partition::default();
                known.restore(&mut before);
                rebuild.known(before, true)?;
            }
            rebuild.others()?;
            rebuild.report_losses(&name, number, lost);
            *partition = rebuild.partition;
            let Some(known) = known else { continue };
            let gone = advance_to_checkpoint(storage, partition, known, until)?;
            let loss_text = loss_text(&name, number, &gone);
            lost.extend(loss_text.map(|t| format!("{t}, of which the damaged checkpoint speaks")));
            if known.start > partition.start {
                let place = format!("{name}-{number} before offset {}", known.start);
                undeleted.push(place);
            }
        }
        topics.insert(name, topic);
    }
    // What was never written to, or is empty, may have no directory.
    for record in salvaged.topics.iter().filter(|t| !t.has_segments()) {
        if !topics.contains_key(&record.name) {
            let mut topic = Topic::new(layout, &record.name, record.id, record.options.clone());
            let partitions = topic.partitions.iter_mut().zip(&record.partitions);
            partitions.for_each(|(partition, known)| partition.restore_offsets(known));
            topics.insert(record.name.clone(), topic);
        }
    }
    for broken in &salvaged.broken_topics {
        let name = broken.name.clone().unwrap_or_else(|| "?".into());
        if topics.values().any(|topic| Some(topic.id) == broken.id) || topics.contains_key(&name) {
            continue;
        }
        if let (Some(id), Some(options)) = (broken.id, &broken.options) {
            let topic = Topic::new(layout, &name, id, options.clone());
            topics.insert(name.clone(), topic);
            lost.push(format!(
                "what the offsets of topic {name} had come to, which held no records: they begin at 0 again"
            ));
        } else {
            lost.push(format!("topic {name}, which held no records"));
        }
    }
    if !unsure.is_empty() {
        let names = unsure.join(", ");
        lost.push(format!(
            "where the partitions of these topics began and ended: if files are missing there too, their records are not \
             named here, and their offsets may be given out again: {names}"
        ));
    }
    if !undeleted.is_empty() {
        let places = undeleted.join(", ");
        lost.push(format!(
            "the deletion of single records, which can be read again: delete them again, if they must not be: {places}"
        ));
    }
    Ok(topics)
}

/// The directories of topics that had records, but are found by neither id nor name.
fn missing_folders(layout: &Layout, salvaged: &Salvaged, there: &[String]) -> Vec<String> {
    let parts = there.iter().filter_map(|folder| folder.rsplit_once('.'));
    let (names, ids): (BTreeSet<_>, BTreeSet<_>) = parts.unzip();
    let folders = salvaged.topics.iter().filter(|topic| topic.has_segments());
    let folders = folders.filter_map(|topic| {
        let path = layout.topic(&topic.name, topic.id);
        let folder = path.file_name()?.to_str()?;
        let (name, id) = folder.rsplit_once('.')?;
        (!names.contains(name) && !ids.contains(id)).then(|| folder.to_owned())
    });
    folders.collect()
}

/// Advances a rebuilt partition to the checkpoint's end offset, at most to `until`. Returns the
/// offsets that the checkpoint has before and after the files, which are lost.
fn advance_to_checkpoint(
    storage: &dyn Storage,
    partition: &mut Partition,
    known: &PartitionRecord,
    until: i64,
) -> Result<Vec<Range<i64>>, DiskError> {
    let (first, end) = (known.first_in_segments(), known.end.min(until));
    let mut gone = Vec::with_capacity(2);
    if partition.segments.is_empty() {
        partition.restore_offsets(known);
        gone.push(first..end);
    } else {
        gone.extend([first..partition.start.min(end), partition.end..end]);
        if partition.end < end {
            skip_to(storage, partition, end)?;
        }
    }
    gone.retain(|offsets| !offsets.is_empty());
    Ok(gone)
}

/// How many partitions a topic has at least, by its directory.
pub(super) fn partitions_in(storage: &dyn Storage, dir: &Path) -> Result<u32, DiskError> {
    let names = storage.list(dir).during("list", dir)?;
    let numbers = names.iter().filter_map(|name| name.parse::<u32>().ok());
    Ok(numbers.max().map_or(1, |last| last + 1))
}

/// The options of a topic of which nothing is left but its directory.
pub(super) fn unconfigured(folder: &str, held: u32, lost: &mut Vec<String>) -> TopicOptions {
    lost.push(format!(
        "how the topic in {folder} was configured: it has the defaults and {held} partitions, as far \
         as they hold records. If it had more, add them before anybody writes, or keys move: \
         outbox topic alter --partitions"
    ));
    TopicOptions {
        partitions: held,
        ..TopicOptions::default()
    }
}

/// Rereads every segment in the checkpoint, and discards corrupt batches. Returns whether there
/// were any.
pub(super) fn read_known(
    storage: &dyn Storage,
    tables: &mut Tables,
    lost: &mut Vec<String>,
) -> Result<bool, DiskError> {
    let topics = tables.topics.iter();
    let partitions = topics.map(|(name, topic)| (name.clone(), topic.partitions.len() as u32));
    let mut any = false;
    for (name, partitions) in partitions.collect::<Vec<_>>() {
        for number in 0..partitions {
            let read = tables.change(&name, number, |partition| {
                let mut rebuild = Rebuild::new(storage, &partition.dir, i64::MAX);
                rebuild.known(std::mem::take(partition), false)?;
                rebuild.report_losses(&name, number as usize, lost);
                any |= rebuild.changed;
                *partition = rebuild.partition;
                Ok(())
            });
            read.unwrap_or(Ok(()))?;
        }
    }
    Ok(any)
}

impl Partition {
    /// An empty partition keeps its offsets, because consumers hold positions in it.
    fn restore_offsets(&mut self, known: &PartitionRecord) {
        self.end = known.end.max(0);
        self.start = self.end;
    }
}
