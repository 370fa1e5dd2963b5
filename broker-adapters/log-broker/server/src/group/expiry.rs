//! The timeouts of a classic group.

use std::sync::Arc;

use super::limits;
use super::state::{Context, Group, Phase};

impl Group {
    /// Handles expired deadlines. Returns whether the group can be dropped.
    pub fn expire(&mut self, cx: &mut Context<'_>) -> bool {
        self.wake_ms = None;
        self.expire_pending(cx);
        self.expire_sessions(cx);
        self.expire_syncs(cx);
        if let Phase::Preparing { deadline_ms, .. } = self.phase
            && deadline_ms <= cx.now
        {
            self.rebalance_timed_out(cx);
        }
        self.wake_ms = self.next_deadline();
        self.is_forgettable(cx.now)
    }

    fn expire_pending(&mut self, cx: &mut Context<'_>) {
        let late = self.pending.iter().filter(|(_, until)| **until <= cx.now);
        let late: Vec<Arc<str>> = late.map(|(id, _)| id.clone()).collect();
        for id in &late {
            self.remove_pending(id);
        }
        if !late.is_empty() {
            self.complete_if_all_joined(cx);
        }
    }

    fn expire_sessions(&mut self, cx: &mut Context<'_>) {
        let members = self.members.iter();
        let silent = members.filter(|(_, m)| m.expires().is_some_and(|at| at <= cx.now));
        let silent: Vec<Arc<str>> = silent.map(|(id, _)| id.clone()).collect();
        for id in silent {
            tracing::info!(member = &*id, "removed a member whose session timed out");
            self.remove_and_rebalance(&id, cx);
        }
    }

    /// Removes members that joined the generation but never sent SyncGroup, since they block it.
    fn expire_syncs(&mut self, cx: &mut Context<'_>) {
        if self.sync_deadline_ms.is_none_or(|at| at > cx.now) {
            return;
        }
        self.sync_deadline_ms = None;
        let members = self.members.iter().filter(|(_, m)| !m.synced);
        let late: Vec<Arc<str>> = members.map(|(id, _)| id.clone()).collect();
        for id in late {
            tracing::info!(
                member = &*id,
                "removed a member that never requested its assignment"
            );
            self.remove(&id, cx);
        }
        self.rebalance(cx);
    }

    /// When the next thing is due.
    fn next_deadline(&self) -> Option<u64> {
        let members = self.members.values().filter_map(|m| m.expires());
        let pending = self.pending.values().copied();
        let phase = match self.phase {
            // Keep the group while a pending member can still join.
            Phase::Empty { .. } if !self.pending.is_empty() => None,
            Phase::Empty { since_ms } => Some(since_ms.saturating_add(limits::EMPTY_GROUP_KEPT_MS)),
            Phase::Preparing { deadline_ms, .. } => Some(deadline_ms),
            Phase::Completing | Phase::Stable => None,
        };
        members
            .chain(pending)
            .chain(phase)
            .chain(self.sync_deadline_ms)
            .min()
    }

    fn is_forgettable(&self, now: u64) -> bool {
        let Phase::Empty { since_ms } = self.phase else {
            return false;
        };
        let kept_until = since_ms.saturating_add(limits::EMPTY_GROUP_KEPT_MS);
        self.members.is_empty() && self.pending.is_empty() && kept_until <= now
    }
}
