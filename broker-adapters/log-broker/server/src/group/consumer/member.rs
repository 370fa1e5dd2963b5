//! One member of a KIP-848 group.

use std::collections::HashSet;
use std::sync::Arc;

use super::assignor::Assignor;
use super::heartbeat::{Heartbeat, JOINS, PAUSES, text_bytes};
use super::names::Names;
use super::topics::{Partition, Partitions};
use crate::group::{Client, limits};

/// A member, and its progress toward its target assignment.
#[derive(Clone, Debug)]
pub struct Member {
    pub instance: Option<Arc<str>>,
    pub client: Client,
    /// The last group epoch that the member reached.
    pub epoch: i32,
    /// The previous epoch, which the member sends if it missed the last response.
    pub previous_epoch: i32,
    pub rebalance_timeout_ms: u64,
    pub names: Names,
    pub pattern: Option<Arc<str>>,
    /// The topics that matched its regex at the last check.
    pub matched: Names,
    pub matched_ms: u64,
    /// All topics that it reads: `names` and `matched`.
    pub reads: Names,
    pub assignor: Option<Assignor>,
    /// Its target assignment.
    pub target: Partitions,
    /// Its current assignment.
    pub assigned: Partitions,
    /// The partitions whose revocation it has not yet acknowledged.
    pub revoking: Partitions,
    /// The member is removed at this time unless it has acknowledged the revocation.
    pub revoke_by_ms: Option<u64>,
    /// The member is removed at this time unless it sends a heartbeat.
    pub expires_ms: u64,
}

impl Member {
    /// Creates a member with no subscription or assignment.
    pub fn new(beat: &Heartbeat, now: u64) -> Self {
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

    /// Whether it is a static member that has left temporarily.
    pub fn is_away(&self) -> bool {
        self.epoch == PAUSES
    }

    /// Whether it has reached its target assignment.
    pub fn is_settled(&self, epoch: i32) -> bool {
        let has_all = self.assigned.len() == self.target.len() && self.revoking.is_empty();
        self.is_away() || (self.epoch == epoch && has_all)
    }

    /// When the member is removed.
    pub fn deadline_ms(&self) -> u64 {
        let revoke_by = self.revoke_by_ms.unwrap_or(u64::MAX);
        self.expires_ms.min(revoke_by)
    }

    /// Completes the revocation if `owned` contains none of the revoked partitions.
    pub fn complete_revocation(
        &mut self,
        owned: Option<&Partitions>,
        taken: &mut HashSet<Partition>,
    ) {
        if owned.is_some_and(|owned| owned.is_disjoint(&self.revoking)) {
            for partition in std::mem::take(&mut self.revoking) {
                taken.remove(&partition);
            }
            self.revoke_by_ms = None;
        }
    }

    /// Removes and returns all partitions that it is assigned or still revoking.
    pub fn release(&mut self) -> impl Iterator<Item = Partition> + use<> {
        self.revoke_by_ms = None;
        let revoking = std::mem::take(&mut self.revoking);
        std::mem::take(&mut self.assigned)
            .into_iter()
            .chain(revoking)
    }

    /// The size of its subscription, as [`Heartbeat::subscription_bytes`] counts it.
    pub fn subscription_bytes(&self) -> usize {
        let names = self.names.iter().chain(&*self.matched);
        text_bytes(names.chain(&self.pattern))
    }

    /// Its accounted size in bytes, excluding the subscribed topic names.
    pub fn bytes(&self, id: &str) -> usize {
        let texts = [&self.client.id, &self.client.host].into_iter();
        let texts = texts.chain(&self.instance).chain(&self.pattern);
        limits::MEMBER_OVERHEAD_BYTES + id.len() + texts.map(|text| text.len()).sum::<usize>()
    }
}
