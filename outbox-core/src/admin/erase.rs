//! Erasure of a subject's data from a store.
//!
//! An erased message keeps its row, so that cursors, gaps and reconciliation still account for it.
//! The row has no key, an empty payload and the content type `application/x-outbox-erased`. It
//! expired in 1970, so no relay sends it. Its headers are not an object of strings, so no relay can
//! publish it after a resend either.

mod inbox;
mod outcome;

use std::collections::{BTreeMap, HashSet};

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::delivery::Settlement;
use crate::message::{
    DeliveryState, Exception, KEY_ENCODING_HEADER, Seq, StoreError, TopicPattern,
};
pub use inbox::InboxSelection;
pub use outcome::{Erased, Erasure, Subject};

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
    /// The store's name. An inbox's rows that name another store stay. Default: the name under
    /// which a relay last served the store, or else its database's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// Other stores whose rows in an inbox are erased too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inbox_stores: Vec<String>,
    /// Patterns for the names that `topics` have at a broker. They apply only to an inbox's rows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inbox_topics: Vec<String>,
}

impl Subjects {
    /// Returns each key, header value and id.
    pub fn each(&self) -> impl Iterator<Item = Subject> {
        let keys = self.keys.iter().cloned().map(Subject::Key);
        let headers = self.headers.iter().flat_map(|(name, values)| {
            let header = |value: &String| Subject::Header(name.clone(), value.clone());
            values.iter().map(header)
        });
        keys.chain(headers)
            .chain(self.ids.iter().copied().map(Subject::Id))
    }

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
        let stores = self.store.iter().chain(&self.inbox_stores);
        let mut texts = keys
            .chain(names)
            .chain(stores.map(|name| ("a store name", name)))
            .chain(values().map(|value| ("a header value", value)));
        if let Some((what, _)) = texts.find(|(_, text)| text.is_empty() || text.contains('\0')) {
            let problem = format!("{what} to erase is empty or contains a NUL character");
            return Err(rejected(problem, "correct it or leave it out"));
        }
        if self.keys.is_empty() && self.ids.is_empty() && values().next().is_none() {
            let problem = "the erasure has no subject".to_owned();
            return Err(rejected(problem, "pass a key, a header value or an id"));
        }
        let patterns = |topics: &[String]| {
            let parsed = topics.iter().map(|topic| topic.parse::<TopicPattern>());
            let parsed: Result<Vec<_>, _> = parsed.collect();
            parsed.map_err(|error| rejected(error.to_string(), "correct the topic pattern"))
        };
        let headers = self.headers.iter();
        Ok(SubjectMatcher {
            keys: self.keys.iter().map(String::as_bytes).collect(),
            headers: headers
                .flat_map(|(name, values)| values.iter().map(|value| (&**name, &**value)))
                .collect(),
            ids: self.ids.iter().copied().collect(),
            topics: patterns(&self.topics)?,
            inbox_topics: patterns(&self.inbox_topics)?,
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
    inbox_topics: Vec<TopicPattern>,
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
        !self.subjects_of(id, key, headers).is_empty() && self.covers(topic)
    }

    /// Returns whether a consumer's deferred message matches. Its `envelope` holds its topic and
    /// headers. If that is unreadable, the topic does not count.
    pub fn matches_deferred(&self, id: Uuid, key: Option<&[u8]>, envelope: &[u8]) -> bool {
        let envelope: Value = serde_json::from_slice(envelope).unwrap_or_default();
        let topic = envelope["topic"].as_str();
        let subjects = self.subjects_in(Some(id), key, &envelope["headers"]);
        !subjects.is_empty() && topic.is_none_or(|topic| self.covers(topic))
    }

    /// Returns the subjects that a row has, whatever its topic. `headers` is a JSON object.
    pub fn subjects_of(
        &self,
        id: Option<Uuid>,
        key: Option<&[u8]>,
        headers: Option<&[u8]>,
    ) -> Vec<Subject> {
        let headers = headers.and_then(|json| serde_json::from_slice(json).ok());
        self.subjects_in(id, key, &headers.unwrap_or_default())
    }

    fn subjects_in(&self, id: Option<Uuid>, key: Option<&[u8]>, headers: &Value) -> Vec<Subject> {
        // A store has a binary key in base64, and an inbox has its bytes.
        let binary = key.filter(|_| headers[KEY_ENCODING_HEADER] == "base64");
        let encoded = binary.map(|key| BASE64.encode(key));
        let keys = key.into_iter().chain(encoded.as_deref().map(str::as_bytes));
        let keys = keys.filter(|key| self.keys.contains(*key));
        let keys = keys.map(|key| Subject::Key(String::from_utf8_lossy(key).into_owned()));
        let headers = headers.as_object().into_iter().flatten();
        let headers = headers.filter_map(|(name, value)| Some((&**name, value.as_str()?)));
        let headers = headers.filter(|header| self.headers.contains(header));
        let headers = headers.map(|(name, value)| Subject::Header(name.into(), value.into()));
        let id = id.filter(|id| self.ids.contains(id)).map(Subject::Id);
        keys.chain(headers).chain(id).collect()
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

/// A store that can erase: see [`Admin::erasure`](crate::Admin::erasure).
#[async_trait]
pub trait Erase: Send + Sync {
    /// Returns what [`Erase::erase`] would remove. It changes nothing.
    async fn preview(&self, subjects: &Subjects) -> Result<Erased, StoreError>;

    /// Removes the subjects' data, and writes an audit record that has only counts. A destination
    /// that had not been sent one of the messages loses its lease, so that its relay drops what it
    /// holds in memory. A tombstone stays until it is sent, because it erases the broker's copy.
    async fn erase(&self, subjects: &Subjects) -> Result<Erased, StoreError>;

    /// Previews or erases, and also returns what was found. The default has only the counts, and
    /// reports every subject as matched.
    async fn erase_in_detail(
        &self,
        subjects: &Subjects,
        dry_run: bool,
    ) -> Result<Erasure, StoreError> {
        let erased = match dry_run {
            true => self.preview(subjects).await?,
            false => self.erase(subjects).await?,
        };
        Ok(Erasure::counted(erased, subjects))
    }

    /// Records the name that a relay sets in [`STORE_HEADER`](crate::STORE_HEADER) of this store's
    /// messages, as the default of [`Subjects::store`]. The default does nothing.
    async fn record_name(&self, name: &str) -> Result<(), StoreError> {
        let _ = name;
        Ok(())
    }
}
