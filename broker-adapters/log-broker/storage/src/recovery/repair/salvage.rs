//! Extracts the intact parts of a corrupt checkpoint. JSON escapes every quote inside a string, so
//! text that looks like the start of an object is one.

use std::sync::Arc;

use serde::de::{DeserializeOwned, IgnoredAny};
use uuid::Uuid;

use crate::base::format::Format;
use crate::limits::{GROUP_OFFSETS_BYTES_MAX, WAL_FILE_BYTES_MIN};
use crate::recovery::records::Records;
use crate::recovery::state::{CommitRecord, State};
use crate::tables::Tables;
use crate::tables::producer::ProducerIds;
use crate::tables::publisher::{Publisher, PublisherRecord};
use crate::tables::snapshot::TopicRecord;
use crate::tables::topic::TopicOptions;
use crate::tables::transaction::{TransactionRecord, Transactions};
use crate::tables::weight;

/// What was read.
#[derive(Debug, Default)]
pub(super) struct Salvaged {
    bytes: Vec<u8>,
    /// The checksum matches, so the numbers can be trusted.
    pub is_as_written: bool,
    pub head: Option<Head>,
    pub topics: Vec<TopicRecord>,
    pub broken_topics: Vec<BrokenTopic>,
    groups: Vec<CommitRecord>,
    /// The file is truncated before the groups.
    lacks_groups: bool,
    publishers: Vec<PublisherRecord>,
    owners: Option<Vec<(Arc<str>, Arc<str>)>>,
    notes: Option<Vec<(Arc<str>, Arc<str>)>>,
    producer_ids: Option<ProducerIds>,
    transactions: Vec<TransactionRecord>,
    /// The number of unreadable groups, publishers and transactional ids.
    broken: usize,
}

/// What can still be read of a topic.
#[derive(Debug)]
pub(super) struct BrokenTopic {
    pub name: Option<Arc<str>>,
    pub id: Option<Uuid>,
    pub options: Option<TopicOptions>,
}

/// What ties the WAL to the checkpoint.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    format: Format,
    log_id: Uuid,
    generation: u64,
    wal_position: u64,
    wal_file_bytes: u64,
}

/// Reads what can still be read.
pub(super) fn salvage(read: Vec<u8>) -> Salvaged {
    let bytes = read.as_slice();
    // Publishers and transactional ids begin alike.
    let ends = find(bytes, br#""transactions":["#).unwrap_or(bytes.len());
    let (before, behind) = bytes.split_at(ends);
    let (topics, broken_topics) = objects(bytes, r#"{"name":""#);
    let broken_topics = broken_topics.into_iter().map(|topic| BrokenTopic {
        name: field(topic, "name"),
        id: field(topic, "id"),
        options: field(topic, "options"),
    });
    let (groups, broken_groups) = objects(bytes, r#"{"group":""#);
    let (publishers, broken_publishers) = objects(before, r#"{"id":""#);
    let (transactions, broken_ids) = objects(behind, r#"{"id":""#);
    let head = || {
        Some(Head {
            format: format_of(bytes),
            log_id: field(bytes, "log_id")?,
            generation: field(bytes, "generation")?,
            wal_position: field(bytes, "wal_position")?,
            wal_file_bytes: field(bytes, "wal_file_bytes").filter(|n| *n >= WAL_FILE_BYTES_MIN)?,
        })
    };
    Salvaged {
        is_as_written: State::is_as_written(bytes),
        head: head(),
        topics,
        broken_topics: broken_topics.collect(),
        groups,
        lacks_groups: find(bytes, br#""publishers":["#).is_none(),
        publishers,
        owners: field(bytes, "owners"),
        notes: field(bytes, "notes").or_else(|| had_no_notes(bytes).then(Vec::new)),
        producer_ids: field(bytes, "producer_ids"),
        transactions,
        broken: broken_groups.len() + broken_publishers.len() + broken_ids.len(),
        bytes: read,
    }
}

impl Salvaged {
    /// Discards the metadata strings of committed offsets if their total exceeds the limit, which
    /// would make the checkpoint too large.
    pub fn shed(&mut self, lost: &mut Vec<String>) {
        let weigh = |c: &CommitRecord| weight::offset(&c.group, &c.topic, &c.offset.metadata);
        if self.groups.iter().map(weigh).sum::<usize>() <= GROUP_OFFSETS_BYTES_MAX {
            return;
        }
        for commit in &mut self.groups {
            commit.offset.metadata = "".into();
        }
        let offsets = self.groups.len();
        lost.push(format!(
            "the texts that consumers left with their {offsets} offsets"
        ));
    }

    /// Whether the checkpoint names this topic, readable or not.
    pub fn names(&self, id: Uuid) -> bool {
        find(&self.bytes, id.to_string().as_bytes()).is_some()
    }

    /// A topic's options, even if the rest of its record is unreadable.
    pub fn options(&self, id: Uuid) -> Option<TopicOptions> {
        let at = find(&self.bytes, id.to_string().as_bytes())?;
        field(&self.bytes[at..], "options")
    }

    /// What ties the WAL to the checkpoint, and nothing else.
    pub fn head(&self) -> Option<State> {
        let head = self.head?;
        let mut state = State::fresh(head.wal_file_bytes);
        state.format = head.format;
        state.log_id = head.log_id;
        state.generation = head.generation;
        state.wal_position = head.wal_position;
        Some(state)
    }

    /// The checkpoint without its corrupt parts.
    pub fn into_state(self, lost: &mut Vec<String>) -> State {
        self.report_losses(lost);
        let mut state = self.head().unwrap_or_else(|| State::fresh(0));
        state.topics = self.topics;
        state.groups = Records::Read(self.groups);
        state.publishers = self.publishers;
        state.owners = self.owners.unwrap_or_default();
        state.notes = self.notes.unwrap_or_default();
        state.transactions = Records::Read(self.transactions);
        state.producer_ids = self.producer_ids.unwrap_or(state.producer_ids);
        state
    }

    /// Adds what groups and publishers had.
    pub fn fill(self, tables: &mut Tables, lost: &mut Vec<String>) {
        self.report_losses(lost);
        for c in self.groups {
            if tables.partition(&c.topic, c.partition).is_some() {
                tables
                    .groups
                    .set(&c.group, (c.topic, c.partition), c.offset);
            }
        }
        let publishers = self.publishers.iter();
        let publishers = publishers.map(|p| (p.id.clone(), Publisher::from_record(p)));
        tables.publishers.extend(publishers);
        tables.owners.extend(self.owners.unwrap_or_default());
        for (key, text) in self.notes.iter().flatten() {
            tables.notes.set(key, Some(text));
        }
        // The WAL is replayed on top of this state.
        tables.transactions = Transactions::from_records(&self.transactions);
    }

    fn report_losses(&self, lost: &mut Vec<String>) {
        if !self.is_as_written && !self.bytes.is_empty() {
            lost.push(
                "the certainty that what could be read of the checkpoint is what was written: a letter or a digit may be \
                 another one. Before clients come back, look over the settings of topics, the offsets of groups, and the \
                 users, rules and quotas that were made through Kafka's protocol"
                    .to_owned(),
            );
        }
        if self.lacks_groups {
            lost.push(
                "topics without records that the lost part of the checkpoint named: create them again"
                    .to_owned(),
            );
            let left = self.groups.len();
            lost.push(format!(
                "offsets that consumer groups had committed: {left} are left. Where one is missing, consumers begin as \
                 their auto.offset.reset says"
            ));
        }
        if self.notes.is_none() {
            lost.push("users, rules and quotas that were made through Kafka's protocol".to_owned());
        }
        if self.broken > 0 {
            let broken = self.broken;
            lost.push(format!(
                "{broken} offsets of consumer groups, publishers or transactional ids that could not be read"
            ));
        }
    }
}

/// Returns the format of a checkpoint whose first line may be corrupt. Only format 2 has the field
/// `group_owners`.
fn format_of(bytes: &[u8]) -> Format {
    Format::of(bytes).unwrap_or_else(|| match find(bytes, br#""group_owners":"#) {
        Some(_) => Format::V2,
        None => Format::V1,
    })
}

/// Parses every object that starts with `begins`. Also returns the unreadable ones, each up to the
/// start of the next.
fn objects<'a, T: DeserializeOwned>(json: &'a [u8], begins: &str) -> (Vec<T>, Vec<&'a [u8]>) {
    let (mut found, mut broken, mut at) = (Vec::new(), Vec::new(), 0);
    while let Some(next) = find(&json[at..], begins.as_bytes()) {
        at += next;
        let mut stream = serde_json::Deserializer::from_slice(&json[at..]).into_iter();
        if let Some(Ok(object)) = stream.next() {
            found.push(object);
            at += stream.byte_offset();
        } else {
            let from = at;
            at += begins.len();
            let next = find(&json[at..], begins.as_bytes()).map_or(json.len(), |next| at + next);
            broken.push(&json[from..next]);
        }
    }
    (found, broken)
}

/// Whether the fields before and after the notes are adjacent. If not, the name of the notes' field
/// may be corrupt.
fn had_no_notes(json: &[u8]) -> bool {
    let before = field_and_rest(json, "owners").or_else(|| field_and_rest(json, "publishers"));
    before.is_some_and(|(IgnoredAny, rest)| rest.starts_with(br#","producer_ids":"#))
}

/// The first field of that name.
fn field<T: DeserializeOwned>(json: &[u8], name: &str) -> Option<T> {
    field_and_rest(json, name).map(|(value, _)| value)
}

fn field_and_rest<'a, T: DeserializeOwned>(json: &'a [u8], name: &str) -> Option<(T, &'a [u8])> {
    let name = format!("\"{name}\":");
    let at = find(json, name.as_bytes())? + name.len();
    let mut stream = serde_json::Deserializer::from_slice(&json[at..]).into_iter();
    let value = stream.next()?.ok()?;
    Some((value, &json[at + stream.byte_offset()..]))
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|at| at == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::groups::{CommittedOffset, OffsetCommit};

    #[test]
    fn offsets_that_made_a_checkpoint_too_large_stay_without_their_texts() {
        let long: Arc<str> = "x".repeat(4_000).into();
        let commit = |metadata: &Arc<str>| OffsetCommit {
            metadata: metadata.clone(),
            ..OffsetCommit::new("t".into(), 0, 7)
        };
        let record = |metadata: &Arc<str>| CommitRecord {
            group: "g".into(),
            topic: "t".into(),
            partition: 0,
            offset: CommittedOffset::of(&commit(metadata), 1),
        };
        let count = GROUP_OFFSETS_BYTES_MAX / long.len();
        let mut salvaged = Salvaged {
            groups: (0..count).map(|_| record(&long)).collect(),
            ..Salvaged::default()
        };
        let mut lost = Vec::new();
        salvaged.shed(&mut lost);
        assert_eq!(lost.len(), 1, "{lost:?}");
        assert!(salvaged.groups.iter().all(|c| c.offset.metadata.is_empty()));
        assert_eq!(salvaged.groups.len(), count);
        salvaged.shed(&mut lost);
        assert_eq!(lost.len(), 1, "once is enough");
    }
}
