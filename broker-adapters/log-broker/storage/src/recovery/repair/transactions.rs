//! Resolves the transactions that were open where the WAL is unreadable. The lost frames may have
//! ended them. Left open, each would share the outcome of its producer's next transaction.
//!
//! A transaction ends in one frame: an entry, and a marker in each partition that has its records.
//! Any marker that survives in a segment gives the outcome. Otherwise later frames at least show
//! whether it ended: an open transaction never adds a partition twice, and its end has a marker for
//! every partition with its records.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::topics::apply;
use super::wal::{FirstOffsets, catch_up_one, note_first, take_run, write};
use crate::base::error::DiskError;
use crate::base::layout::Layout;
use crate::base::storage::Storage;
use crate::batch::{BatchHeader, write_marker};
use crate::tables::Tables;
use crate::tables::partition::Partition;
use crate::tables::producer::Producer;
use crate::tables::shared::Dirty;
use crate::wal::{Entry, WalScan};

/// Topic and partition.
type TopicPartition = (Arc<str>, u32);

/// An open transaction.
#[derive(Default)]
struct Open {
    id: Option<Arc<str>>,
    /// Its first offset in each partition.
    records: BTreeMap<TopicPartition, i64>,
    /// Whether it had ended before its producer's next entry.
    had_ended: Option<bool>,
}

/// By the producer's id.
type AllOpen = BTreeMap<i64, Open>;

/// What the WAL holds between this corrupt range and the next.
struct Ahead {
    first: FirstOffsets,
    /// Whether there is no further corrupt range.
    is_all: bool,
}

/// Ends the transactions that ended in the lost frames before `scan`. Their markers decide the
/// outcome. Without a marker they are aborted.
pub(super) fn settle(
    storage: &dyn Storage,
    layout: &Layout,
    scan: &WalScan<'_>,
    tables: &mut Tables,
    dirty: &mut Dirty,
    lost: &mut Vec<String>,
) -> Result<(), DiskError> {
    let mut all = all_open(tables);
    if all.is_empty() {
        return Ok(());
    }
    let ahead = look_ahead(scan.clone(), tables, &mut all)?;
    for (producer, open) in all {
        let found = find_ends(storage, tables, dirty, (producer, &open), &ahead)?;
        let had_ended = open.had_ended == Some(true) && !found.is_open;
        if found.commits.is_none() && !had_ended {
            continue;
        }
        let commits = found.commits.unwrap_or_else(|| {
            let id = open.id.as_ref();
            let whose = id.map_or(format!("producer {producer}"), |id| format!("{id:?}"));
            lost.push(format!(
                "how a transaction of {whose} ended, and with it the transaction: it is aborted"
            ));
            false
        });
        for place in found.unmarked {
            mark(storage, tables, dirty, place, producer, commits)?;
        }
        if let Some(id) = open.id {
            end(layout, tables, id, commits);
        }
    }
    Ok(())
}

/// What the segments show about the end of a transaction.
#[derive(Default)]
struct Found<'o> {
    /// The outcome, if a marker survives.
    commits: Option<bool>,
    /// The partitions that may have lost their marker.
    unmarked: Vec<&'o TopicPartition>,
    /// Whether some partition is complete and has no marker.
    is_open: bool,
}

fn find_ends<'o>(
    storage: &dyn Storage,
    tables: &mut Tables,
    dirty: &mut Dirty,
    (producer, open): (i64, &'o Open),
    ahead: &Ahead,
) -> Result<Found<'o>, DiskError> {
    let mut all = Found::default();
    for (place, from) in &open.records {
        let to = match ahead.first.get(place) {
            Some(first) => *first,
            // The producer's first marker in this partition belongs to this transaction.
            None if open.had_ended == Some(true) || ahead.is_all => i64::MAX,
            None => i64::MIN,
        };
        let found = tables.change(&place.0, place.1, |partition| {
            let commits = find_end(storage, dirty, partition, (producer, *from), to);
            commits.map(|commits| (commits, partition.end < to))
        });
        match found.transpose()? {
            Some((None, true)) => all.unmarked.push(place),
            Some((None, false)) => all.is_open = true,
            Some((commits, _)) => all.commits = commits,
            None => {}
        }
    }
    Ok(all)
}

fn all_open(tables: &Tables) -> AllOpen {
    let mut all = AllOpen::new();
    for (id, transaction) in tables.transactions.open() {
        let open = all.entry(transaction.producer.id).or_default();
        open.id = Some(id.clone());
    }
    for (name, topic) in &tables.topics {
        for (number, partition) in (0..).zip(&topic.partitions) {
            for (from, producer) in partition.producers.open() {
                let open = all.entry(producer).or_default();
                open.records.insert((name.clone(), number), from);
            }
        }
    }
    all
}

/// Reads ahead to each producer's next entry.
fn look_ahead(
    mut scan: WalScan<'_>,
    tables: &Tables,
    all: &mut AllOpen,
) -> Result<Ahead, DiskError> {
    let mut first = FirstOffsets::new();
    while let Some(frame) = scan.next()? {
        let (mut data, mut ends) = (
            frame.data(),
            HashMap::<i64, BTreeSet<TopicPartition>>::new(),
        );
        for entry in frame.entries().unwrap_or_default() {
            match &entry {
                Entry::Append {
                    topic,
                    partition,
                    data_len,
                    ..
                } => {
                    for producer in markers(take_run(&mut data, *data_len)) {
                        let marked = ends.entry(producer).or_default();
                        marked.insert((topic.clone(), *partition));
                    }
                }
                Entry::TransactionAdd {
                    id,
                    partitions,
                    groups,
                } => {
                    if let Some(known) = tables.transactions.get(id)
                        && let Some(open) = all.get_mut(&known.producer.id)
                        && (partitions.iter().any(|(t, n)| known.covers(t, *n))
                            || groups.iter().any(|group| known.groups.contains(group)))
                    {
                        open.had_ended.get_or_insert(true);
                    }
                }
                // One without records has no markers.
                Entry::TransactionEnd { id, .. } | Entry::TransactionInit { id, .. } => {
                    let known = tables.transactions.get(id);
                    if let Some(known) = known {
                        ends.entry(known.producer.id).or_default();
                    }
                }
                Entry::TopicDeleted { name, .. } => {
                    let open = all.values_mut();
                    open.for_each(|open| open.records.retain(|(topic, _), _| topic != name));
                }
                _ => {}
            }
            note_first(&mut first, entry);
        }
        for (producer, marked) in ends {
            if let Some(open) = all.get_mut(&producer) {
                let is_its_end = open.records.keys().all(|place| marked.contains(place));
                open.had_ended.get_or_insert(!is_its_end);
            }
        }
    }
    let is_all = scan.damage()?.is_none() || !scan.skip_damage()?;
    Ok(Ahead { first, is_all })
}

/// The producers of the markers in a run of batches.
fn markers(mut data: &[u8]) -> impl Iterator<Item = i64> {
    let batches = std::iter::from_fn(move || {
        let header = BatchHeader::parse(data).ok()?;
        data = data.get(header.bytes..).unwrap_or_default();
        Some(header)
    });
    let markers = batches.filter(BatchHeader::is_control);
    markers.map(|header| header.producer_id)
}

/// Recovers the batches that the WAL lost from the segments, up to the transaction's marker.
/// Returns whether that marker commits.
fn find_end(
    storage: &dyn Storage,
    dirty: &mut Dirty,
    partition: &mut Partition,
    (producer, from): (i64, i64),
    to: i64,
) -> Result<Option<bool>, DiskError> {
    let is_open = |partition: &Partition| {
        let state = partition.producers.get(producer);
        state.is_some_and(|state| state.transaction == Some(from))
    };
    while is_open(partition) {
        if !catch_up_one(storage, dirty, partition, to)? {
            return Ok(None);
        }
    }
    let mut aborted = partition.producers.aborted().iter();
    let is_aborted = aborted.any(|a| (a.producer_id, a.first_offset) == (producer, from));
    Ok(Some(!is_aborted))
}

/// Replaces a lost marker. Otherwise the log and its consumers would count the producer's next
/// records as part of the same transaction.
fn mark(
    storage: &dyn Storage,
    tables: &mut Tables,
    dirty: &mut Dirty,
    (topic, number): &TopicPartition,
    id: i64,
    commits: bool,
) -> Result<(), DiskError> {
    let Some(partition) = tables.partition(topic, *number) else {
        return Ok(());
    };
    let epoch = partition.producers.get(id).map_or(0, |state| state.epoch);
    let (end, mut marker) = (partition.end, Vec::new());
    let producer = Producer { id, epoch };
    write_marker(&mut marker, producer, commits, crate::wall_ms());
    BatchHeader::stamp(&mut marker, end, 0);
    write(storage, tables, dirty, (topic, *number), end, &marker)
}

/// Applies the entry that is lost.
fn end(layout: &Layout, tables: &mut Tables, id: Arc<str>, commits: bool) {
    let epoch = tables.transactions.get(&id).map_or(0, |t| t.producer.epoch);
    apply(layout, tables, Entry::TransactionEnd { id, epoch, commits });
}
