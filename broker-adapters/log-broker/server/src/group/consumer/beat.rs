//! What a member says, and what it is told.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignor::Assignor;
use super::topics::Partitions;
use crate::group::Client;

/// Epoch of a member that joins, or begins anew: it has nothing.
pub const JOINS: i32 = 0;
/// Epoch of a member that leaves.
pub const LEAVES: i32 = -1;
/// Epoch of a member that leaves and will be back under its lasting name: its share is kept for it.
pub const PAUSES: i32 = -2;

/// A heartbeat. What is `None` is as it was.
#[derive(Clone, Debug, Default)]
pub struct Beat {
    /// Who.
    pub member: Arc<str>,
    /// Its epoch, as it was told last.
    pub epoch: i32,
    /// The name that it keeps over restarts, if it has one.
    pub instance: Option<Arc<str>>,
    /// Who it says it is.
    pub client: Client,
    /// Who it is, where users are told apart.
    pub user: Option<Arc<str>>,
    /// How long it may take to give up partitions, in ms.
    pub rebalance_timeout_ms: Option<u64>,
    /// The topics that it reads.
    pub names: Option<BTreeSet<Arc<str>>>,
    /// The pattern of further topics; empty for none.
    pub pattern: Option<Arc<str>>,
    /// The topics that match its pattern now.
    pub matched: Option<BTreeSet<Arc<str>>>,
    /// How it wants partitions to be shared out.
    pub assignor: Option<Assignor>,
    /// What it reads at present.
    pub owned: Option<Partitions>,
}

impl Beat {
    /// What it would add to what the group holds, in bytes.
    pub fn bytes(&self) -> usize {
        let texts = [&self.member, &self.client.id, &self.client.host];
        text_bytes(texts.into_iter().chain(&self.instance)) + self.wanted_bytes()
    }

    /// What is to be read takes so many of them.
    pub fn wanted_bytes(&self) -> usize {
        let names = self.names.iter().chain(&self.matched).flatten();
        text_bytes(names.chain(&self.pattern))
    }
}

/// What a member says takes so many bytes.
pub fn text_bytes<'a>(texts: impl Iterator<Item = &'a Arc<str>>) -> usize {
    texts.map(|text| text.len() + size_of::<Arc<str>>()).sum()
}

/// The answer to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told {
    /// The member's epoch from now on.
    pub epoch: i32,
    /// How long to wait until the next heartbeat, in ms.
    pub interval_ms: u64,
    /// What it may read from now on, if that has changed, or it does not know.
    pub assignment: Option<Partitions>,
}
