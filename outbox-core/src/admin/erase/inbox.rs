//! Which of an inbox's rows an erasure deletes. The SQL of PostgreSQL and MySQL has the same rules
//! for the inbox beside the store.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use serde_json::Value;
use uuid::Uuid;

use super::{Erasure, Subject, SubjectMatcher, Subjects};
use crate::message::{STORE_HEADER, StoreError, TOMBSTONE_HEADER};

/// Selects the dead letters and deferred messages of some [`Subjects`].
///
/// A row is selected if it matches, or if it is the copy of an erased message. It stays if it names
/// another store, or is a tombstone, which its consumer needs to delete its own copy.
pub struct InboxSelection<'a> {
    subjects: &'a Subjects,
    matcher: SubjectMatcher<'a>,
    /// The stores whose rows are selected, each with its erased messages. Empty for any store.
    stores: BTreeMap<Option<&'a str>, HashSet<Uuid>>,
    is_shared: bool,
}

/// A dead letter or a deferred message.
struct Row<'a> {
    id: Option<Uuid>,
    topic: Option<&'a str>,
    key: Option<&'a [u8]>,
    headers: &'a Value,
    is_tombstone: bool,
}

impl<'a> InboxSelection<'a> {
    /// Selects among the rows of the stores that `subjects` names, and those that name no store. If
    /// `subjects` names none, a row's store does not matter.
    ///
    /// # Errors
    /// As [`Subjects::validate`].
    pub fn new(subjects: &'a Subjects) -> Result<Self, StoreError> {
        let names = subjects.store.iter().chain(&subjects.inbox_stores);
        Ok(Self {
            subjects,
            matcher: subjects.matcher()?,
            stores: names.map(|name| (Some(&**name), HashSet::new())).collect(),
            is_shared: false,
        })
    }

    /// Adds the rows of a store, and the copies of its erased messages. The rows of stores that are
    /// neither added nor named by the subjects then stay.
    #[must_use]
    pub fn with_store(mut self, name: Option<&'a str>, messages: &[Uuid]) -> Self {
        self.stores.entry(name).or_default().extend(messages);
        self
    }

    /// Declares that a row that names no store may be another tenant's. Only its id selects it.
    #[must_use]
    pub fn shared(mut self, is_shared: bool) -> Self {
        self.is_shared = is_shared;
        self
    }

    /// Returns the subjects.
    pub fn subjects(&self) -> &Subjects {
        self.subjects
    }

    /// Returns whether to delete a dead letter, and counts it in `found`. `headers` is a JSON
    /// object, and `is_empty` is about the payload.
    pub fn takes_letter(
        &self,
        found: &mut Erasure,
        id: Option<Uuid>,
        topic: &str,
        key: Option<&[u8]>,
        headers: &[u8],
        is_empty: bool,
    ) -> bool {
        let headers: &Value = &serde_json::from_slice(headers).unwrap_or_default();
        let row = Row {
            id,
            topic: Some(topic),
            key,
            headers,
            is_tombstone: is_empty && headers[TOMBSTONE_HEADER] == "true",
        };
        self.takes(found, &row)
    }

    /// Like [`Self::takes_letter`], for a deferred message. If its `envelope` is unreadable, the
    /// topic does not count.
    pub fn takes_deferred(
        &self,
        found: &mut Erasure,
        id: Uuid,
        key: Option<&[u8]>,
        envelope: &[u8],
        is_empty: bool,
    ) -> bool {
        let envelope: Value = serde_json::from_slice(envelope).unwrap_or_default();
        let headers = &envelope["headers"];
        let is_marked = envelope["tombstone"] == true || headers[TOMBSTONE_HEADER] == "true";
        let row = Row {
            id: Some(id),
            topic: envelope["topic"].as_str(),
            key,
            headers,
            is_tombstone: is_empty && is_marked,
        };
        self.takes(found, &row)
    }

    fn takes(&self, found: &mut Erasure, row: &Row<'_>) -> bool {
        let store = row.headers[STORE_HEADER].as_str();
        let subjects = self.matcher.subjects_in(row.id, row.key, row.headers);
        let is_copy = row.id.is_some_and(|id| self.is_erased(store, id));
        if subjects.is_empty() && !is_copy {
            return false;
        }
        let is_covered = is_copy || row.topic.is_none_or(|topic| self.covers(topic));
        if let Some(other) = store.filter(|name| !self.has_store(name)) {
            if is_covered {
                found.erased.other_stores += 1;
                found.other_stores.insert(other.to_owned());
            }
            return false;
        }
        let is_by_id = is_copy || subjects.iter().any(|one| matches!(one, Subject::Id(_)));
        let is_tombstone = row.is_tombstone && row.key.is_some();
        if !is_covered {
            found.erased.other_topics += 1;
            return false;
        }
        if self.is_shared && store.is_none() && !is_by_id && !is_tombstone {
            found.unknown_store += 1;
            return false;
        }
        found.matched.extend(subjects);
        found.erased.tombstones += u64::from(is_tombstone);
        found.erased.dead_letters += u64::from(!is_tombstone);
        !is_tombstone
    }

    fn has_store(&self, name: &str) -> bool {
        self.stores.is_empty() || self.stores.contains_key(&Some(name))
    }

    /// Two stores can have a message with the same id.
    fn is_erased(&self, store: Option<&str>, id: Uuid) -> bool {
        match store {
            Some(_) => self.stores.get(&store).is_some_and(|ids| ids.contains(&id)),
            None => self.stores.values().any(|ids| ids.contains(&id)),
        }
    }

    fn covers(&self, topic: &str) -> bool {
        let mut renamed = self.matcher.inbox_topics.iter();
        self.matcher.covers(topic) || renamed.any(|pattern| pattern.matches(topic))
    }
}

/// Shows no subject.
impl fmt::Debug for InboxSelection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InboxSelection").finish_non_exhaustive()
    }
}
