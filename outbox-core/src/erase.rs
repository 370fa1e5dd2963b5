//! Erasure of a subject's data from a store.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::StoreError;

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

    /// Removes the subjects' data, and writes an audit record that has only counts.
    async fn erase(&self, subjects: &Subjects) -> Result<Erased, StoreError>;
}
