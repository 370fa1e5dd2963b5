//! The topics and partitions to assign.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

/// One partition: its topic's id, and its number.
pub type Partition = (Uuid, u32);

/// A set of partitions.
pub type Partitions = BTreeSet<Partition>;

/// Topics by their names.
pub type Topics = BTreeMap<Arc<str>, Topic>;

/// The topic metadata that assignment needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic {
    /// A recreated topic has a new id.
    pub id: Uuid,
    /// The number of partitions.
    pub partitions: u32,
}
