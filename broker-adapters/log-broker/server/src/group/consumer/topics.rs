//! What there is to be shared out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

/// One partition: its topic's id, and its number.
pub type Partition = (Uuid, u32);

/// Some partitions.
pub type Partitions = BTreeSet<Partition>;

/// Topics by their names.
pub type Topics = BTreeMap<Arc<str>, Topic>;

/// A topic, as far as it matters here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic {
    /// One that is made again under its name has another one.
    pub id: Uuid,
    /// How many it has.
    pub partitions: u32,
}
