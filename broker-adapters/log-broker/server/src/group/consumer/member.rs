//! One member of a group whose partitions the coordinator shares out.

use std::collections::HashSet;
use std::sync::Arc;

use super::assignor::Assignor;
use super::beat::{Beat, JOINS, PAUSES, text_bytes};
use super::names::Names;
use super::topics::{Partition, Partitions};
use crate::group::{Client, limits};

/// A member, and how far it has come on its way from what it reads to what it is to read.
#[derive(Clone, Debug)]
pub struct Member {
    pub instance: Option<Arc<str>>,
    pub client: Client,
    /// The group's epoch that the member has come to.
    pub epoch: i32,
    /// The one before, by which a member names itself that has not got its last answer.
    pub previous_epoch: i32,
    pub rebalance_timeout_ms: u64,
    pub names: Names,
    pub pattern: Option<Arc<str>>,
    /// The topics that matched its pattern when it was looked last.
    pub matched: Names,
    pub matched_ms: u64,
    /// All topics that it reads: `names` and `matched`.
    pub reads: Names,
    pub assignor: Option<Assignor>,
    /// What it is to have in the end.
    pub target: Partitions,
    /// What it was told that it may read.
    pub assigned: Partitions,
    /// What it was told to give up, and has not said that it has.
    pub revoking: Partitions,
    /// The group gives the member up at this time unless it has given these up.
    pub revoke_by_ms: Option<u64>,
    /// The group gives the member up at this time unless it is heard of.
    pub expires_ms: u64,
}

impl Member {
    /// A member that is nothing but there.
    pub fn new(beat: &Beat, now: u64) -> Self {
        Self {
            instance: beat.instance.clone(),
            client: beat.client.clone(),
            epoch: JOINS,
            previous_epoch: JOINS,
            rebalance_timeout_ms: limits::CONSUMER_REBALANCE_MS,
            names: Names::default(),
            pattern: None,
            matched: Names::default(),
            matched_ms: now,
            reads: Names::default(),
            assignor: None,
            target: Partitions::new(),
            assigned: Partitions::new(),
            revoking: Partitions::new(),
            revoke_by_ms: None,
            expires_ms: now,
        }
    }

    /// Whether it will be back under its lasting name.
    pub fn is_away(&self) -> bool {
        self.epoch == PAUSES
    }

    /// Whether it has all that it is to have, and nothing else.
    pub fn is_settled(&self, epoch: i32) -> bool {
        let has_all = self.assigned.len() == self.target.len() && self.revoking.is_empty();
        self.is_away() || (self.epoch == epoch && has_all)
    }

    /// When the member is given up.
    pub fn gives_out_ms(&self) -> u64 {
        let revoke_by = self.revoke_by_ms.unwrap_or(u64::MAX);
        self.expires_ms.min(revoke_by)
    }

    /// What it was told to give up is free for others if it is not among what it says that it reads.
    pub fn hand_back(&mut self, owned: Option<&Partitions>, taken: &mut HashSet<Partition>) {
        if owned.is_some_and(|owned| owned.is_disjoint(&self.revoking)) {
            for partition in std::mem::take(&mut self.revoking) {
                taken.remove(&partition);
            }
            self.revoke_by_ms = None;
        }
    }

    /// Everything that nobody else may read because of it, which it gives up with this.
    pub fn release(&mut self) -> impl Iterator<Item = Partition> + use<> {
        self.revoke_by_ms = None;
        let revoking = std::mem::take(&mut self.revoking);
        std::mem::take(&mut self.assigned)
            .into_iter()
            .chain(revoking)
    }

    /// What it wants to read takes so many bytes, as [`Beat::wanted_bytes`] counts them.
    pub fn wanted_bytes(&self) -> usize {
        let names = self.names.iter().chain(&*self.matched);
        text_bytes(names.chain(&self.pattern))
    }

    /// What its strings take, in bytes, but for what it reads.
    pub fn bytes(&self, id: &str) -> usize {
        let texts = [&self.client.id, &self.client.host].into_iter();
        let texts = texts.chain(&self.instance).chain(&self.pattern);
        limits::MEMBER_OVERHEAD_BYTES + id.len() + texts.map(|text| text.len()).sum::<usize>()
    }
}
