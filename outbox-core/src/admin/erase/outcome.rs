//! What an erasure has found.

use std::collections::{BTreeSet, HashSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Subjects;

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
    /// Tombstones of the subjects, which stay: those that a destination has yet to be sent, and
    /// those that wait as a timer, as a prepared message or in an inbox.
    pub tombstones: u64,
    /// Dead letters and deferred messages that match, but stay because they name another store.
    pub other_stores: u64,
    /// Dead letters and deferred messages that match, but stay because of their topic.
    pub other_topics: u64,
    /// Captured tables. They keep their rows.
    pub captured_tables: u64,
    /// On MySQL, the caller's transaction is at REPEATABLE READ. Timers, prepared messages and
    /// an inbox's rows that are newer than its snapshot stay.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub from_snapshot: bool,
}

/// One of some [`Subjects`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Subject {
    /// A message key.
    Key(String),
    /// A header's name and value.
    Header(String, String),
    /// A message id.
    Id(Uuid),
}

/// What an erasure has found in a store or an inbox.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Erasure {
    /// The counts.
    pub erased: Erased,
    /// The subjects of the rows that are erased, and of the tombstones that stay.
    pub matched: HashSet<Subject>,
    /// In a store's preview, the ids of the messages. An inbox may know their copies only by these.
    pub message_ids: Vec<Uuid>,
    /// The name that was taken for the store's.
    pub store: Option<String>,
    /// The stores that [`Erased::other_stores`] counts.
    pub other_stores: BTreeSet<String>,
    /// Rows of a shared inbox that match, but stay because they name no store.
    pub unknown_store: u64,
    /// The names of the captured tables.
    pub captured_tables: BTreeSet<String>,
}

impl Erasure {
    /// Returns the result of a store or an inbox that only counts.
    pub(crate) fn counted(erased: Erased, subjects: &Subjects) -> Self {
        Self {
            erased,
            matched: subjects.each().collect(),
            store: subjects.store.clone(),
            ..Self::default()
        }
    }

    /// Adds the result of another store or inbox, without its name and its message ids.
    pub fn include(&mut self, other: &Self) {
        let (sum, more) = (&mut self.erased, &other.erased);
        sum.messages += more.messages;
        sum.unsent += more.unsent;
        sum.timers += more.timers;
        sum.prepared += more.prepared;
        sum.edits += more.edits;
        sum.dead_letters += more.dead_letters;
        sum.tombstones += more.tombstones;
        sum.other_stores += more.other_stores;
        sum.other_topics += more.other_topics;
        sum.captured_tables += more.captured_tables;
        sum.from_snapshot |= more.from_snapshot;
        self.unknown_store += other.unknown_store;
        self.matched.extend(other.matched.iter().cloned());
        self.other_stores.extend(other.other_stores.iter().cloned());
        let tables = other.captured_tables.iter().cloned();
        self.captured_tables.extend(tables);
    }
}

/// Shows no subject.
impl fmt::Debug for Erasure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Erasure")
            .field("erased", &self.erased)
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}
