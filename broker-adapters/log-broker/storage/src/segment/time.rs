//! Finds records by their time.

use std::cmp::Reverse;
use std::ops::Range;

use crate::base::error::{Context, FetchError};
use crate::batch::{BatchHeader, Records, open};
use crate::limits::INDEX_INTERVAL_BYTES;
use crate::segment::fetch::{FetchRequest, Fetched, Isolation};
use crate::tables::Tables;
use crate::tables::partition::Partition;
use crate::tables::shared::Shared;

/// A record found by its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetAtTime {
    /// Its offset.
    pub offset: i64,
    /// Its timestamp in ms.
    pub timestamp: i64,
}

/// The first record with a timestamp of at least `timestamp`, if there is one.
///
/// If trimming or compaction removed a segment's matching record, the search continues in later
/// segments.
pub(crate) fn offset_at_time(
    shared: &Shared,
    topic: &str,
    partition: u32,
    timestamp: i64,
) -> Result<Option<OffsetAtTime>, FetchError> {
    let mut from = 0;
    loop {
        let (place, first) = {
            let tables = shared.tables();
            let p = known(&tables, topic, partition)?;
            let first = p.start.max(from);
            (p.place_by_time(timestamp, first), first)
        };
        let Some(place) = place else {
            return Ok(None);
        };
        let path = place.path();
        let file = place.open(&*shared.storage).during("open", &path)?;
        let start = place.entry(&*shared.storage, &*file)?.offset.max(first);
        let found = find_in_batches(
            shared,
            (topic, partition),
            start..place.state.end,
            |header, batch, first| within(header, batch, first, timestamp),
        )?;
        if found.is_some() {
            return Ok(found);
        }
        from = place.state.end;
    }
}

/// The first record with the latest time, if there is any.
pub(crate) fn offset_of_latest(
    shared: &Shared,
    topic: &str,
    partition: u32,
) -> Result<Option<OffsetAtTime>, FetchError> {
    let (mut latest, mut unsure) = (None, Vec::new());
    {
        let tables = shared.tables();
        let p = known(&tables, topic, partition)?;
        for state in p
            .segments
            .iter()
            .map(|s| &s.state)
            .filter(|s| s.end > p.start)
        {
            // Its latest record may be gone.
            match state.base < p.start || state.rewrites > 0 {
                true => unsure.push((state.max_timestamp, state.base.max(p.start)..state.end)),
                false => latest = latest.max(Some(state.max_timestamp)),
            }
        }
    }
    unsure.sort_unstable_by_key(|(once, _)| Reverse(*once));
    for (once, offsets) in unsure {
        if Some(once) <= latest {
            break;
        }
        if let Some(found) = offset_at_time(shared, topic, partition, once)? {
            return Ok(Some(found));
        }
        find_in_batches(
            shared,
            (topic, partition),
            offsets,
            |header, batch, first| {
                latest = latest.max(latest_within(header, batch, first));
                None::<()>
            },
        )?;
    }
    latest.map_or(Ok(None), |time| {
        offset_at_time(shared, topic, partition, time)
    })
}

fn known<'t>(tables: &'t Tables, topic: &str, partition: u32) -> Result<&'t Partition, FetchError> {
    let known = tables.partition(topic, partition);
    known.ok_or_else(|| FetchError::Unknown {
        topic: topic.into(),
        partition,
    })
}

/// Visits the batches of these offsets, and a few after them, until one gives a result. Each comes
/// with its first relevant offset.
fn find_in_batches<T>(
    shared: &Shared,
    (topic, partition): (&str, u32),
    offsets: Range<i64>,
    mut find: impl FnMut(&BatchHeader, &[u8], i64) -> Option<T>,
) -> Result<Option<T>, FetchError> {
    let mut offset = offsets.start;
    while offset < offsets.end {
        let request = FetchRequest::new(topic, partition, offset, Isolation::Uncommitted);
        let fetched: Fetched = request.fetch(shared, INDEX_INTERVAL_BYTES as usize, None)?;
        if fetched.batches.is_empty() {
            break;
        }
        let mut rest = &fetched.batches[..];
        while let Ok(header) = BatchHeader::parse(rest) {
            if let Some(found) = find(&header, rest, offset) {
                return Ok(Some(found));
            }
            offset = header.next_offset();
            rest = rest.get(header.bytes..).unwrap_or_default();
        }
    }
    Ok(None)
}

/// The latest time in a batch, from offset `first` on. The batch is decoded only if it starts
/// before `first`.
fn latest_within(header: &BatchHeader, batch: &[u8], first: i64) -> Option<i64> {
    let opened = (header.base_offset < first)
        .then(|| open(batch).ok())
        .flatten();
    let Some(Ok(records)) = opened.as_deref().map(Records::new) else {
        return (header.records > 0).then_some(header.max_timestamp);
    };
    let records = records.filter_map(Result::ok).filter(|r| r.offset >= first);
    records.map(|r| r.timestamp).max()
}

/// Finds the record in a batch, from offset `first` on. If decoding fails, returns the batch's own
/// offset and time.
fn within(header: &BatchHeader, batch: &[u8], first: i64, timestamp: i64) -> Option<OffsetAtTime> {
    if header.max_timestamp < timestamp {
        return None;
    }
    let opened = open(batch).ok();
    let Some(Ok(records)) = opened.as_deref().map(Records::new) else {
        return Some(OffsetAtTime {
            offset: header.base_offset.max(first),
            timestamp: header.max_timestamp,
        });
    };
    let mut records = records.filter_map(Result::ok);
    let found = records.find(|r| r.offset >= first && r.timestamp >= timestamp)?;
    Some(OffsetAtTime {
        offset: found.offset,
        timestamp: found.timestamp,
    })
}
