//! The options and valid names of topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::error::TopicError;
use crate::batch::HEADER_BYTES;
use crate::limits;

/// How a topic is laid out, how long it keeps its records, and what an acknowledgement means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicOptions {
    /// Number of partitions, 1 to [`limits::PARTITIONS_MAX`]. Default 16. It can only grow, and
    /// records of one key may then be in two partitions: the number decides the partition of each.
    pub partitions: u32,
    /// A segment that would grow beyond this is closed and the next one begun. Default 256 MiB.
    pub segment_bytes: u64,
    /// A segment is deleted this many ms after its last append. Default `None`: kept forever.
    pub retention_ms: Option<u64>,
    /// The oldest segments are deleted while a partition holds more bytes than this without them.
    /// Default `None`: no bound.
    pub retention_bytes: Option<u64>,
    /// Whether old records are removed by age and size, by key, or both. Default
    /// [`Cleanup::Delete`].
    pub cleanup: Cleanup,
    /// What an acknowledgement means. Default [`Flush::Sync`].
    pub flush: Flush,
    /// Largest record batch that is taken, in bytes, at most [`limits::BATCH_BYTES_MAX`]. Default
    /// [`limits::BATCH_BYTES`].
    pub max_message_bytes: u32,
    /// Which clock sets the records' timestamps. Default [`Timestamps::Create`].
    pub timestamps: Timestamps,
    /// Compaction keeps a record without a value (a tombstone) for at least this many ms, so that
    /// readers learn that its key is gone. Default one day.
    pub tombstone_retention_ms: u64,
    /// Compaction leaves records alone until they were appended this many ms ago. Default 0.
    pub compaction_lag_ms: u64,
    /// Whether compaction removes records whose header [`crate::EXPIRY_HEADER`] names a time that
    /// is over. It reads each closed segment for that. Default `false`.
    pub expire: bool,
    /// The user for which it was auto-created, or that grew it without permission to create topics,
    /// as in `user "shop"`. One user's topics are limited to a share of all partitions: see
    /// [`limits::PARTITIONS_SHARES`]. Default `None`: it was created explicitly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub made_for: Option<Arc<str>>,
    /// Settings that the log stores and returns without interpreting them, by name. At most
    /// [`limits::KEPT_BYTES_MAX`] bytes. Default: none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kept: BTreeMap<Arc<str>, Arc<str>>,
}

/// How old records are removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cleanup {
    /// Whole segments, by the topic's retention.
    #[default]
    Delete,
    /// Every record that a newer one with its key supersedes. Retention does not apply.
    Compact,
    /// Both.
    CompactAndDelete,
}

/// What an acknowledgement means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flush {
    /// The records are on the disk: they survive the loss of power.
    #[default]
    Sync,
    /// The OS has the records. They survive a crash of this process, but a power loss can lose the
    /// last second of acknowledged records.
    Async,
}

/// Which clock sets the timestamps of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Timestamps {
    /// The producer's.
    #[default]
    Create,
    /// The log's, when it appends them.
    Append,
}

impl Cleanup {
    /// Whether retention by age and size applies.
    pub fn deletes(self) -> bool {
        self != Self::Compact
    }

    /// Whether records are compacted by key.
    pub fn compacts(self) -> bool {
        self != Self::Delete
    }
}

impl Default for TopicOptions {
    fn default() -> Self {
        Self {
            partitions: 16,
            segment_bytes: limits::SEGMENT_BYTES,
            retention_ms: None,
            retention_bytes: None,
            cleanup: Cleanup::Delete,
            flush: Flush::Sync,
            max_message_bytes: limits::BATCH_BYTES as u32,
            timestamps: Timestamps::Create,
            tombstone_retention_ms: limits::TOMBSTONE_RETENTION_MS,
            compaction_lag_ms: 0,
            expire: false,
            made_for: None,
            kept: BTreeMap::new(),
        }
    }
}

impl TopicOptions {
    /// The longest time between a segment's first and last append, in ms. Segments are deleted
    /// whole, so this keeps no record beyond 1.5 times its retention.
    pub(crate) fn segment_span_ms(&self) -> Option<u64> {
        let retained = self.retention_ms.filter(|_| self.cleanup.deletes());
        retained.map(|ms| ms / 2)
    }

    /// The age at which a segment rolls, in ms.
    pub(crate) fn segment_age_ms(&self) -> Option<u64> {
        let compacted = self.cleanup.compacts() || self.expire;
        let ages = [
            self.segment_span_ms(),
            compacted.then_some(limits::SEGMENT_AGE_MS),
        ];
        ages.into_iter().flatten().min()
    }

    /// Checks what every log checks of a topic's options.
    ///
    /// # Errors
    /// The first option that is out of bounds.
    pub fn check(&self) -> Result<(), TopicError> {
        let least = HEADER_BYTES as u64;
        let kept = self
            .kept
            .iter()
            .map(|(name, value)| name.len() + value.len());
        let bounds = [
            (
                "partitions",
                u64::from(self.partitions),
                1,
                u64::from(limits::PARTITIONS_MAX),
            ),
            (
                "segment_bytes",
                self.segment_bytes,
                limits::SEGMENT_BYTES_MIN,
                u64::MAX,
            ),
            (
                "max_message_bytes",
                u64::from(self.max_message_bytes),
                least,
                limits::BATCH_BYTES_MAX as u64,
            ),
            (
                "kept",
                kept.sum::<usize>() as u64,
                0,
                limits::KEPT_BYTES_MAX as u64,
            ),
        ];
        let wrong = bounds
            .into_iter()
            .find(|&(_, value, min, max)| !(min..=max).contains(&value));
        match wrong {
            None => Ok(()),
            Some((option, value, min, max)) => Err(TopicError::Option {
                option,
                value,
                min,
                max,
            }),
        }
    }
}

/// Checks that a topic's name can be a directory's name, and a Kafka topic's.
///
/// # Errors
/// What is wrong with it.
pub fn check_topic_name(name: &str) -> Result<(), TopicError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let bad = name.chars().find(|&c| !allowed(c));
    let reason = match bad {
        Some(c) => format!("contains {c:?}, but only A-Z a-z 0-9 . _ - are allowed"),
        None if name.is_empty() => "is empty".to_owned(),
        None if name == "." || name == ".." => "is reserved".to_owned(),
        None if name.len() > limits::TOPIC_BYTES_MAX => format!(
            "is {} bytes long, more than the limit of {}",
            name.len(),
            limits::TOPIC_BYTES_MAX
        ),
        None => return Ok(()),
    };
    Err(TopicError::Name {
        name: name.to_owned(),
        reason,
    })
}
