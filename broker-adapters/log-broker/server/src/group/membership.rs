//! Heartbeat, LeaveGroup and commit validation for classic groups.

use super::request::{Commit, Leaver, MemberRef};
use super::response::GroupError;
use super::state::{Context, Group, Phase};

impl Group {
    /// Handles Heartbeat. An error signals that the member must rejoin.
    pub fn heartbeat(
        &mut self,
        member: &MemberRef,
        generation: i32,
        cx: &mut Context<'_>,
    ) -> Result<(), GroupError> {
        self.check_generation(member, generation)?;
        self.seen(&member.id, cx.now);
        match self.phase {
            Phase::Empty { .. } => Err(GroupError::UnknownMember),
            Phase::Preparing { .. } => Err(GroupError::RebalanceInProgress),
            Phase::Completing | Phase::Stable => Ok(()),
        }
    }

    /// Removes a member by its member id or group instance id.
    pub fn leave(&mut self, leaver: &Leaver, cx: &mut Context<'_>) -> Result<(), GroupError> {
        if leaver.id.is_empty() {
            let instance = leaver.instance.as_ref();
            let id = instance.and_then(|i| self.instances.get(i)).cloned();
            let id = id.ok_or(GroupError::UnknownMember)?;
            self.remove_and_rebalance(&id, cx);
        } else if self.remove_pending(&leaver.id) {
            self.complete_if_all_joined(cx);
        } else {
            self.check_member(leaver)?;
            self.remove_and_rebalance(&leaver.id, cx);
        }
        Ok(())
    }

    /// Removes a member, and rebalances the rest.
    pub fn remove_and_rebalance(&mut self, id: &str, cx: &mut Context<'_>) {
        self.remove(id, cx);
        match self.phase {
            Phase::Empty { .. } => {}
            Phase::Preparing { .. } => self.complete_if_all_joined(cx),
            Phase::Completing | Phase::Stable => self.rebalance(cx),
        }
    }

    /// Checks that the client may commit offsets for the group now.
    pub fn check_commit(
        &mut self,
        commit: &Commit,
        cx: &mut Context<'_>,
    ) -> Result<(), GroupError> {
        let member = &commit.member;
        let named = commit.generation >= 0 || !member.id.is_empty() || member.instance.is_some();
        if !named {
            let alone = commit.transactional || self.is_empty();
            return alone.then_some(()).ok_or(GroupError::UnknownMember);
        }
        // A standalone consumer may send a member id, as long as the group is empty.
        if commit.generation < 0 && self.is_empty() {
            return Ok(());
        }
        self.check_generation(member, commit.generation)?;
        if self.phase == Phase::Completing && !commit.transactional {
            // The member has joined the new generation, but has no assignment to commit for yet.
            return Err(GroupError::RebalanceInProgress);
        }
        if !commit.transactional {
            self.seen(&member.id, cx.now);
        }
        Ok(())
    }
}
