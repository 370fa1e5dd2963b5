//! From record batches to records of an outbox: the same whether the log is in this process or not.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use outbox_core::{Failure, Headers, Pending, Record, SourceError, Stretch, TopicPartition};
use outbox_log_broker::batch::{BatchError, BatchHeader, RecordView, Records, open};
use uuid::Uuid;

use super::headers::{CONTENT_TYPE, ID, SOURCE, SOURCE_DEFAULT, SPEC_VERSION, TIME, TYPE};

/// The key and the value of a record.
type Content<'a> = (Option<Cow<'a, [u8]>>, Option<&'a [u8]>);

/// Returns what is stored for `message`: a binary key as bytes, and a tombstone as a null value.
pub(super) fn content(message: &Pending) -> Result<Content<'_>, Failure> {
    Ok((message.record_key()?, message.record_value()?))
}

/// Decodes `batches` from `offset` on, up to `max_bytes` of keys and payloads. Skips the aborted
/// transactions, which are given as (producer id, first offset).
pub(super) fn decode(
    from: &TopicPartition,
    offset: i64,
    max_bytes: usize,
    batches: &Bytes,
    aborted: &[(i64, i64)],
) -> Result<Stretch, SourceError> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    let next = each(offset, batches, aborted, |record, batch| {
        let size = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
        let has_room = records.is_empty() || bytes + size <= max_bytes;
        if has_room {
            bytes += size;
            records.push(to_record(from, record, batch));
        }
        has_room
    })?;
    Ok(Stretch::new(next, records))
}

/// Passes each visible record from `offset` on, with its uncompressed batch, until `take` declines
/// one. Returns the next offset.
pub(super) fn each(
    offset: i64,
    batches: &Bytes,
    aborted: &[(i64, i64)],
    mut take: impl FnMut(&RecordView<'_>, &Bytes) -> bool,
) -> Result<i64, SourceError> {
    let mut aborted = Aborted::new(aborted);
    let (mut rest, mut next) = (&batches[..], offset);
    while !rest.is_empty() {
        let header = match BatchHeader::verify(rest) {
            Ok(header) => header,
            // Kafka may truncate the last batch of a response.
            Err(BatchError::Short { .. }) if next > offset => break,
            Err(error) => return Err(unreadable(&error)),
        };
        let batch;
        (batch, rest) = rest.split_at(header.bytes);
        if !aborted.hides(&header) {
            let batch = opened(&header, batch, batches)?;
            for record in Records::new(&batch).map_err(|e| unreadable(&e))? {
                let record = record.map_err(|e| unreadable(&e))?;
                if record.offset >= offset && !take(&record, &batch) {
                    return Ok(record.offset);
                }
            }
        }
        // Compaction may have taken the last records of the batch.
        next = header.next_offset().max(offset);
    }
    Ok(next)
}

/// A batch uncompressed: other producers than the outbox may have compressed theirs.
fn opened(header: &BatchHeader, batch: &[u8], batches: &Bytes) -> Result<Bytes, SourceError> {
    if !header.is_compressed() {
        return Ok(batches.slice_ref(batch));
    }
    let opened = open(batch).map_err(|e| unreadable(&e))?;
    Ok(opened.into_owned().into())
}

fn unreadable(error: &dyn std::fmt::Display) -> SourceError {
    SourceError::Permanent(error.to_string())
}

/// Tracks the producers whose batches are hidden: from an aborted transaction's first offset to its
/// marker.
struct Aborted {
    /// The transactions that have not begun yet, by descending offset.
    later: Vec<(i64, i64)>,
    open: BTreeSet<i64>,
}

impl Aborted {
    fn new(aborted: &[(i64, i64)]) -> Self {
        let mut later = aborted.to_vec();
        later.sort_by_key(|&(_, first)| std::cmp::Reverse(first));
        Self {
            later,
            open: BTreeSet::new(),
        }
    }

    /// Whether a consumer is not shown this batch: a marker, or one of an aborted transaction.
    fn hides(&mut self, header: &BatchHeader) -> bool {
        while let Some(&(producer, first)) = self.later.last()
            && first <= header.base_offset
        {
            self.open.insert(producer);
            self.later.pop();
        }
        if header.is_control() {
            self.open.remove(&header.producer_id);
            return true;
        }
        header.is_transactional() && self.open.contains(&header.producer_id)
    }
}

fn to_record(from: &TopicPartition, view: &RecordView<'_>, batches: &Bytes) -> Record {
    let mut record = Record {
        partition: from.clone(),
        offset: view.offset,
        id: None,
        key: view.key.map(|k| batches.slice_ref(k)),
        payload: view.value.map(|v| batches.slice_ref(v)).unwrap_or_default(),
        content_type: None,
        headers: Headers::new(),
        timestamp: DateTime::from_timestamp_millis(view.timestamp).unwrap_or_default(),
    };
    for header in view.headers.clone() {
        let name = String::from_utf8_lossy(header.name);
        let value = String::from_utf8_lossy(header.value.unwrap_or_default());
        take_header(&mut record, &name, &value);
    }
    record.mark_null_value(view.value.is_none());
    record
}

/// Puts a header where it belongs. The attributes that a message does not have as headers are left
/// out, so that its headers come out as they went in.
fn take_header(record: &mut Record, name: &str, value: &str) {
    match name {
        ID if record.id.is_none() => {
            record.id = Uuid::parse_str(value).ok();
            if record.id.is_none() {
                record.headers.insert(name.to_owned(), value.to_owned());
            }
        }
        TIME => match value.parse::<DateTime<Utc>>() {
            Ok(time) => record.timestamp = time,
            Err(_) => {
                record.headers.insert(name.to_owned(), value.to_owned());
            }
        },
        CONTENT_TYPE if record.content_type.is_none() => {
            record.content_type = Some(value.to_owned());
        }
        SPEC_VERSION => {}
        TYPE if *value == *record.partition.topic => {}
        SOURCE if value == SOURCE_DEFAULT => {}
        _ => {
            record.headers.insert(name.to_owned(), value.to_owned());
        }
    }
}
