//! JoinGroup for new members, rejoining members and restarted static members.

use std::sync::Arc;

use bytes::Bytes;

use super::limits;
use super::member::Member;
use super::request::{Join, MemberRef, Ticket};
use super::response::{GroupError, Joined, Response};
use super::state::{Context, Group, Phase};

impl Group {
    /// Handles JoinGroup. It responds immediately, or when the rebalance completes.
    pub fn join(&mut self, join: Join, cx: &mut Context<'_>) {
        let member_id = join.member.clone().unwrap_or_else(|| "".into());
        if let Err(error) = self.check_join(&join, cx) {
            return cx.refuse_join(join.ticket, error, &member_id);
        }
        match &join.member {
            None => self.join_first(join, cx),
            Some(id) if self.pending.contains_key(id) => {
                let id = id.clone();
                self.add_and_rebalance(id, &join, cx);
            }
            Some(id) => self.join_again(&id.clone(), join, cx),
        }
        self.complete_if_all_joined(cx);
    }

    /// Returns how many bytes a join would add to the group. Zero if the member's metadata is
    /// unchanged.
    pub fn adds(&self, join: &Join) -> usize {
        let held = match &join.member {
            // Rejoining clears the member's assignment.
            Some(id) => self.members.get(id).map_or(0, |m| m.bytes(id)),
            None => {
                let known = join.instance.as_ref().and_then(|i| self.instances.get(i));
                let known = known.and_then(|id| Some((id, self.members.get(id)?)));
                known.map_or(0, |(id, m)| m.bytes(id) - m.assignment.len())
            }
        };
        (self.bytes - held + join.bytes()).saturating_sub(self.taken_bytes())
    }

    fn check_join(&self, join: &Join, cx: &Context<'_>) -> Result<(), GroupError> {
        let in_place_of = join.instance.as_ref().and_then(|i| self.instances.get(i));
        let comes_back = match &join.member {
            Some(id) => self.members.contains_key(id) || self.pending.contains_key(id),
            None => in_place_of.is_some(),
        };
        if let Some(id) = join
            .member
            .clone()
            .filter(|id| !self.pending.contains_key(id))
        {
            let instance = join.instance.clone();
            self.check_member(&MemberRef { id, instance })?;
        }
        if !comes_back && self.members.len() + self.pending.len() >= cx.options.members_max {
            return Err(GroupError::GroupFull);
        }
        let consistent = self.supports(join);
        consistent
            .then_some(())
            .ok_or(GroupError::InconsistentProtocol)
    }

    /// Whether the joining member offers a protocol that all current members support.
    fn supports(&self, join: &Join) -> bool {
        if self.members.is_empty() {
            return !join.protocol_type.is_empty() && !join.protocols.is_empty();
        }
        let mut offered = join.protocols.iter();
        self.protocol_type == join.protocol_type && offered.any(|p| self.is_offered_by_all(&p.name))
    }

    fn join_first(&mut self, join: Join, cx: &mut Context<'_>) {
        let id = join.new_member.clone();
        let known = join.instance.as_ref().and_then(|i| self.instances.get(i));
        if let Some(old) = known.cloned() {
            self.replace(&old, id, join, cx);
        } else if join.id_required && join.instance.is_none() {
            let until = cx.now.saturating_add(join.session_timeout_ms);
            self.add_pending(id.clone(), until);
            cx.refuse_join(join.ticket, GroupError::MemberIdRequired, &id);
        } else {
            self.add_and_rebalance(id, &join, cx);
        }
    }

    fn add_and_rebalance(&mut self, id: Arc<str>, join: &Join, cx: &mut Context<'_>) {
        if self.members.is_empty() {
            self.protocol_type = join.protocol_type.clone();
        }
        if let Phase::Preparing {
            initial: Some(initial),
            ..
        } = &mut self.phase
            && self.generation == 0
        {
            initial.member_added = true;
        }
        self.add(id, Member::new(join, cx.now));
        self.rebalance(cx);
    }

    /// Handles a rejoin. It triggers a rebalance only if the assignments could change.
    fn join_again(&mut self, id: &Arc<str>, join: Join, cx: &mut Context<'_>) {
        let Some(member) = self.members.get(id) else {
            return cx.refuse_join(join.ticket, GroupError::UnknownMember, id);
        };
        let same = member.protocols == join.protocols;
        let answered = match self.phase {
            // This is a retry after a lost response.
            Phase::Completing => same,
            // A leader rejoins to reassign partitions, because its topic metadata changed.
            Phase::Stable => same && !self.is_leader(id),
            Phase::Empty { .. } | Phase::Preparing { .. } => false,
        };
        if answered {
            self.seen(id, cx.now);
            let joined = Ok(self.joined(id));
            return cx.responses.push(Response::Join(join.ticket, joined));
        }
        self.update_member(id, &join);
        self.wait_to_join(id, &join, cx);
        self.rebalance(cx);
    }

    fn update_member(&mut self, id: &str, join: &Join) {
        if let Some(member) = self.members.get_mut(id) {
            let before = member.bytes(id);
            self.offers.remove(&member.protocols);
            member.update(join);
            self.offers.add(&member.protocols);
            self.bytes = self.bytes - before + member.bytes(id);
        }
    }

    fn wait_to_join(&mut self, id: &Arc<str>, join: &Join, cx: &mut Context<'_>) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        self.bytes -= member.assignment.len();
        member.assignment = Bytes::new();
        if member.is_new {
            member.expires_ms = cx.now.saturating_add(limits::NEW_MEMBER_JOIN_MS);
        }
        if let Some(earlier) = member.joining.replace(join.ticket) {
            // The client has abandoned the earlier request, but every request gets a response.
            cx.refuse_join(earlier, GroupError::RebalanceInProgress, id);
        }
    }

    /// Replaces a static member's previous instance after a restart.
    fn replace(&mut self, old: &Arc<str>, id: Arc<str>, join: Join, cx: &mut Context<'_>) {
        let leader_before = self.leader.clone();
        if !self.rename(old, &id, cx) {
            return cx.refuse_join(join.ticket, GroupError::UnknownMember, &"".into());
        }
        let member = self.members.get(&id);
        let same = member.is_some_and(|member| member.offers_the_same(&join));
        self.update_member(&id, &join);
        self.seen(&id, cx.now);
        let unchanged = self.phase == Phase::Stable && (same || self.protocol == self.vote());
        if !unchanged {
            self.wait_to_join(&id, &join, cx);
            return self.rebalance(cx);
        }
        // A leader must not reassign now, because no other member is rejoining. A client without
        // `skip_assignment` gets its old member id as the leader, so it syncs like a follower. The
        // drawback is that no member then watches for added partitions.
        let joined = match join.may_skip {
            true => Joined {
                skips: self.is_leader(&id),
                ..self.joined(&id)
            },
            false => Joined {
                leader: leader_before.unwrap_or_else(|| "".into()),
                members: Vec::new(),
                ..self.joined(&id)
            },
        };
        cx.responses.push(Response::Join(join.ticket, Ok(joined)));
    }

    /// Changes a member's id, and fences the requests that wait under the old one.
    fn rename(&mut self, old: &Arc<str>, id: &Arc<str>, cx: &mut Context<'_>) -> bool {
        let Some(mut member) = self.members.remove(old) else {
            return false;
        };
        self.bytes -= member.bytes(old);
        if let Some(ticket) = member.joining.take() {
            cx.refuse_join(ticket, GroupError::FencedInstance, old);
        }
        if let Some(ticket) = member.syncing.take() {
            cx.refuse_sync(ticket, GroupError::FencedInstance);
        }
        if self.is_leader(old) {
            self.leader = Some(id.clone());
        }
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), id.clone());
        }
        self.bytes += member.bytes(id);
        self.members.insert(id.clone(), member);
        true
    }

    /// Handles the disconnect of a waiting join. A new member that never received its id cannot
    /// come back, so the rebalance neither waits for it nor assigns to it.
    pub fn abandon(&mut self, ticket: Ticket, cx: &mut Context<'_>) {
        let waiting = |m: &Member| m.joining == Some(ticket) && m.is_new && !m.knows_id;
        let gone = self
            .members
            .iter()
            .find(|(_, m)| waiting(m) && m.instance.is_none());
        if let Some(id) = gone.map(|(id, _)| id.clone()) {
            self.remove(&id, cx);
            self.complete_if_all_joined(cx);
        }
    }
}

/// Runs the checks on a join that do not depend on its group.
pub(super) fn check(join: &Join, cx: &Context<'_>) -> Result<(), GroupError> {
    let session = cx.options.session_timeout_min_ms..=cx.options.session_timeout_max_ms;
    if !session.contains(&join.session_timeout_ms) {
        return Err(GroupError::InvalidSessionTimeout);
    }
    let names = [
        join.member.as_ref(),
        join.instance.as_ref(),
        Some(&join.protocol_type),
    ];
    let protocols = join.protocols.iter().map(|p| &p.name);
    let mut names = names.into_iter().flatten().chain(protocols);
    let long = names.any(|name| name.len() > limits::NAME_BYTES_MAX);
    if long || join.protocols.len() > limits::MEMBER_PROTOCOLS_MAX {
        return Err(GroupError::InvalidRequest);
    }
    Ok(())
}
