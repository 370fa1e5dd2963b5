//! Erasure of a subject's data from a store.
//!
//! An erased message keeps its row, so that cursors, gaps and reconciliation still account for it.
//! The row has no key, an empty payload and the content type `application/x-outbox-erased`. It
//! expired in 1970, so no relay sends it. Its headers are not an object of strings, so no relay can
//! publish it after a resend either.

use std::collections::{BTreeMap, HashSet};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::{DeliveryState, Exception, Seq, Settlement, StoreError, TopicPattern};

/// Whose data to erase. A message matches if one key, header or id does. As JSON, this is the
/// argument of the SQL function `erase`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Subjects {
    /// Message keys.
    pub keys: Vec<String>,
    /// Header names, each with the values that match.
    pub headers: BTreeMap<String, Vec<String>>,
    /// Message ids.
    pub ids: Vec<Uuid>,
    /// If not empty, only messages whose topic matches one of these patterns are erased.
    pub topics: Vec<String>,
}

impl Subjects {
    /// Checks the subjects, as every store does before it erases. The error shows no key or value.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if there is no subject, a key, a header name or a value is empty or
    /// contains NUL, or a topic pattern is invalid.
    pub fn validate(&self) -> Result<(), StoreError> {
        self.matcher().map(drop)
    }

    /// Returns a matcher, for a store or an inbox that compares its rows outside of SQL.
    ///
    /// # Errors
    /// As [`Subjects::validate`].
    pub fn matcher(&self) -> Result<SubjectMatcher<'_>, StoreError> {
        let rejected = |problem: String, hint: &str| StoreError::Refused {
            problem,
            cure: hint.to_owned(),
        };
        let values = || self.headers.values().flatten();
        let keys = self.keys.iter().map(|key| ("a key", key));
        let names = self.headers.keys().map(|name| ("a header name", name));
        let mut texts = keys
            .chain(names)
            .chain(values().map(|value| ("a header value", value)));
        if let Some((what, _)) = texts.find(|(_, text)| text.is_empty() || text.contains('\0')) {
            let problem = format!("{what} to erase is empty or contains a NUL character");
            return Err(rejected(problem, "correct it or leave it out"));
        }
        if self.keys.is_empty() && self.ids.is_empty() && values().next().is_none() {
            let problem = "the erasure has no subject".to_owned();
            return Err(rejected(problem, "pass a key, a header value or an id"));
        }
        let topics: Result<_, _> = self.topics.iter().map(|topic| topic.parse()).collect();
        let headers = self.headers.iter();
        Ok(SubjectMatcher {
            keys: self.keys.iter().map(String::as_bytes).collect(),
            headers: headers
                .flat_map(|(name, values)| values.iter().map(|value| (&**name, &**value)))
                .collect(),
            ids: self.ids.iter().copied().collect(),
            topics: topics.map_err(|error: <TopicPattern as std::str::FromStr>::Err| {
                rejected(error.to_string(), "correct the topic pattern")
            })?,
        })
    }
}

/// Decides whether a stored row belongs to some [`Subjects`]. For store implementers.
#[derive(Debug)]
pub struct SubjectMatcher<'a> {
    keys: HashSet<&'a [u8]>,
    headers: HashSet<(&'a str, &'a str)>,
    ids: HashSet<Uuid>,
    topics: Vec<TopicPattern>,
}

impl SubjectMatcher<'_> {
    /// Returns whether a message or a dead letter matches. `headers` is a JSON object. If it is
    /// anything else, only the id and the key can match.
    pub fn matches(
        &self,
        id: Option<Uuid>,
        topic: &str,
        key: Option<&[u8]>,
        headers: Option<&[u8]>,
    ) -> bool {
        let headers = headers.filter(|_| !self.headers.is_empty());
        let headers = headers.and_then(|json| serde_json::from_slice(json).ok());
        self.is_subject(id, key, &headers.unwrap_or_default()) && self.covers(topic)
    }

    /// Returns whether a consumer's deferred message matches. Its `envelope` holds its topic and
    /// headers. If that is unreadable, the topic does not count.
    pub fn matches_deferred(&self, id: Uuid, key: Option<&[u8]>, envelope: &[u8]) -> bool {
        let envelope: Value = serde_json::from_slice(envelope).unwrap_or_default();
        let topic = envelope["topic"].as_str();
        self.is_subject(Some(id), key, &envelope["headers"]) && topic.is_none_or(|t| self.covers(t))
    }

    fn is_subject(&self, id: Option<Uuid>, key: Option<&[u8]>, headers: &Value) -> bool {
        let headers = headers.as_object().into_iter().flatten();
        let mut headers = headers.filter_map(|(name, value)| Some((&**name, value.as_str()?)));
        id.is_some_and(|id| self.ids.contains(&id))
            || key.is_some_and(|key| self.keys.contains(key))
            || headers.any(|header| self.headers.contains(&header))
    }

    fn covers(&self, topic: &str) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|pattern| pattern.matches(topic))
    }
}

/// A relay treats an erased message like any expired one. Its store records it as discarded.
impl Settlement {
    /// Returns the seqs of the records that may be of erased messages: those without a key that
    /// have expired, or that an operator has just resent. For store implementers.
    pub fn possibly_erased(&self) -> Vec<Seq> {
        let is_candidate = |record: &&Exception| match record.state {
            DeliveryState::Expired => true,
            DeliveryState::Retrying => record.attempts == 0 && record.redelivery > 0,
            _ => false,
        };
        let keyless = self.upsert.iter().filter(|record| record.key.is_none());
        keyless.filter(is_candidate).map(|r| r.seq).collect()
    }

    /// Returns this settlement with the records of `erased` discarded, or `None` if that is empty.
    /// For store implementers.
    pub fn discarding_erased(&self, erased: &HashSet<Seq>) -> Option<Self> {
        let mut changed = (!erased.is_empty()).then(|| self.clone())?;
        for record in &mut changed.upsert {
            if erased.contains(&record.seq) {
                (record.state, record.next_attempt) = (DeliveryState::Discarded, None);
                record.last_error = Some("erased".to_owned());
            }
        }
        Some(changed)
    }
}

/// What an erasure has removed, or would remove. As JSON, this is the result of the SQL function.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Erased {
    /// Messages, including those that are kept past the retention.
    pub messages: u64,
    /// Of those, the messages that a destination had not been sent. They are discarded.
    pub unsent: u64,
    /// Timers.
    pub timers: u64,
    /// Prepared messages.
    pub prepared: u64,
    /// Edited copies.
    pub edits: u64,
    /// Consumers' dead letters and deferred messages.
    pub dead_letters: u64,
}

/// A store that can erase: see [`Admin::erasure`](crate::Admin::erasure).
#[async_trait]
pub trait Erase: Send + Sync {
    /// Returns what [`Erase::erase`] would remove. It changes nothing.
    async fn preview(&self, subjects: &Subjects) -> Result<Erased, StoreError>;

    /// Removes the subjects' data, and writes an audit record that has only counts. A destination
    /// that had not been sent one of the messages loses its lease, so that its relay drops what it
    /// holds in memory.
    async fn erase(&self, subjects: &Subjects) -> Result<Erased, StoreError>;
}
