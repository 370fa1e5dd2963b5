//! All groups of a broker.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use outbox_log_broker::{Shares, Taken, share_of};

use super::any::AnyGroup;
use super::consumer::group::{ConsumerGroup, HeartbeatContext, partitions};
use super::consumer::heartbeat::JOINS;
use super::consumer::{DescribedConsumerGroup, Heartbeat, HeartbeatOutcome, Topic};
use super::describe::{Described, Listed, Subscribed};
use super::request::{Commit, Join, Leaver, MemberRef, Sync, Ticket};
use super::response::{GroupError, JoinRefused, Response};
use super::state::{Context, Group, GroupState};
use super::{GroupOptions, join, limits};

/// The groups that have members, or recently had some.
///
/// Each event takes the monotonic time in ms, and a list for responses: its own, and those of
/// waiting requests that it completes.
#[derive(Debug, Default)]
pub struct Groups {
    options: GroupOptions,
    groups: HashMap<Arc<str>, AnyGroup>,
    /// Each group's next deadline.
    wakes: BTreeSet<(u64, Arc<str>)>,
    /// The number of groups and their bytes, per owner.
    shares: Shares,
}

impl Groups {
    /// No groups yet.
    pub fn new(options: GroupOptions) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }

    /// Handles JoinGroup.
    pub fn join(&mut self, group: &Arc<str>, join: Join, now: u64, responses: &mut Vec<Response>) {
        if let Err(error) = self.admit(group, &join, now, responses) {
            let member = join.member.clone().unwrap_or_else(|| "".into());
            let refused = JoinRefused { error, member };
            return responses.push(Response::Join(join.ticket, Err(refused)));
        }
        self.with_classic(group, now, responses, |g, cx| g.join(join, cx));
        // A new group whose first join was rejected has no deadline, so it would never be dropped.
        let unused = |g: &AnyGroup| g.empty_since_ms().is_some() && g.wake_ms().is_none();
        if self.groups.get(group).is_some_and(unused) {
            self.forget(group);
        }
    }

    /// Validates a join against the limits, and creates the group for its first member.
    fn admit(
        &mut self,
        group: &Arc<str>,
        join: &Join,
        now: u64,
        responses: &mut Vec<Response>,
    ) -> Result<(), GroupError> {
        check_id(group)?;
        let options = &self.options;
        join::check(
            join,
            &Context {
                now,
                options,
                responses,
            },
        )?;
        if let Some(AnyGroup::Consumer(known)) = self.groups.get(group) {
            match known.empty_since_ms() {
                Some(_) => self.forget(group),
                None => return Err(GroupError::InconsistentProtocol),
            }
        }
        let known = self.groups.get(group);
        let (owner, held, adds) = match known {
            Some(AnyGroup::Classic(g)) => (g.owner.as_ref(), g.taken_bytes(), g.adds(join)),
            _ => (join.user.as_ref(), 0, join.bytes()),
        };
        if held + adds > limits::GROUP_BYTES_MAX {
            return Err(GroupError::GroupFull);
        }
        if adds > self.budget(owner) {
            return Err(GroupError::NoRoom);
        }
        if known.is_some() {
            return Ok(());
        }
        if join.member.is_some() {
            return Err(GroupError::UnknownMember);
        }
        let new = Group::new(now, join.user.clone());
        self.add(group, AnyGroup::Classic(new))
    }

    fn add(&mut self, id: &Arc<str>, group: AnyGroup) -> Result<(), GroupError> {
        self.make_room(group.owner())?;
        let one = Taken { count: 1, bytes: 0 };
        self.shares.take(group.owner(), one);
        self.groups.insert(id.clone(), group);
        Ok(())
    }

    /// Handles ConsumerGroupHeartbeat.
    ///
    /// # Errors
    /// The error to return to the member, which determines how it recovers.
    pub fn beat(
        &mut self,
        id: &Arc<str>,
        mut beat: Heartbeat,
        topic: &dyn Fn(&str) -> Option<Topic>,
        now: u64,
    ) -> Result<HeartbeatOutcome, GroupError> {
        check_id(id)?;
        let known = match self.groups.get(id) {
            Some(AnyGroup::Consumer(group)) => Some(group),
            Some(classic) if classic.empty_since_ms().is_none() => {
                return Err(GroupError::OtherProtocol);
            }
            _ if beat.epoch != JOINS => return Err(GroupError::UnknownMember),
            _ => None,
        };
        let budget = self.budget(known.map_or(beat.user.as_ref(), |g| g.owner.as_ref()));
        let adds = |beat: &Heartbeat| known.map_or(beat.bytes(), |group| group.adds(beat));
        if beat.epoch != JOINS && adds(&beat) > budget {
            // Keep the previous regex matches. They are evaluated again later.
            beat.matched = None;
        }
        if adds(&beat) > budget {
            return Err(GroupError::NoRoom);
        }
        if known.is_none() {
            self.create_consumer_group(id, &beat, now)?;
        }
        let outcome = self.with(id, now, &mut Vec::new(), |group, cx| match group {
            AnyGroup::Consumer(group) => {
                let context = HeartbeatContext {
                    now,
                    options: cx.options,
                    budget,
                    topic,
                };
                group.beat(beat, &context)
            }
            AnyGroup::Classic(_) => Err(GroupError::OtherProtocol),
        });
        outcome.unwrap_or(Err(GroupError::UnknownMember))
    }

    /// Creates a KIP-848 group, replacing an empty classic group of the same id.
    fn create_consumer_group(
        &mut self,
        id: &Arc<str>,
        first: &Heartbeat,
        now: u64,
    ) -> Result<(), GroupError> {
        self.forget(id);
        // Just after a broker restart, old members still process their partitions and rejoin one by
        // one, so delay the first assignment.
        let delay = match now < self.options.session_timeout_ms {
            true => self.options.initial_rebalance_delay_ms,
            false => 0,
        };
        let new = ConsumerGroup::new(now, first.user.clone(), now.saturating_add(delay));
        self.add(id, AnyGroup::Consumer(new))
    }

    /// Returns the number of partitions that a KIP-848 group assigns.
    pub fn assigned_partitions(&self, group: &str) -> usize {
        let group = self.consumer_group(group);
        group.map_or(0, |group| partitions(&group.topics))
    }

    /// Returns a member's subscription regex if it is due to be matched again.
    pub fn pattern_due(&self, group: &str, member: &str, now: u64) -> Option<Arc<str>> {
        self.consumer_group(group)?.pattern_due(member, now)
    }

    /// Validates a KIP-848 member's epoch. Always succeeds for a classic group.
    ///
    /// # Errors
    /// The error to return to the member, which determines how it recovers.
    pub fn check_epoch(&self, group: &str, member: &str, epoch: i32) -> Result<(), GroupError> {
        let group = self.consumer_group(group);
        group.map_or(Ok(()), |group| group.check_epoch(member, epoch))
    }

    /// Describes a KIP-848 group.
    pub fn describe_consumer_group(&self, group: &str) -> Option<DescribedConsumerGroup> {
        self.consumer_group(group).map(ConsumerGroup::describe)
    }

    fn consumer_group(&self, group: &str) -> Option<&ConsumerGroup> {
        match self.groups.get(group)? {
            AnyGroup::Consumer(group) => Some(group),
            AnyGroup::Classic(_) => None,
        }
    }

    /// How many more bytes the members of a user's groups may hold.
    fn budget(&self, user: Option<&Arc<str>>) -> usize {
        let (max, share) = (limits::COORDINATOR_BYTES_MAX, limits::COORDINATOR_SHARES);
        let Some(user) = user else {
            return max.saturating_sub(self.shares.all().bytes);
        };
        let most = share_of(max, self.shares.of_others(user).bytes, share);
        most.saturating_sub(self.shares.of(Some(user)).bytes)
    }

    /// At the group limit, evicts the group that has been empty longest. If the user has reached
    /// the per-user limit, evicts one of that user's groups.
    fn make_room(&mut self, user: Option<&Arc<str>>) -> Result<(), GroupError> {
        let (max, share) = (self.options.groups_max, limits::COORDINATOR_SHARES);
        let own = user.filter(|user| {
            let most = share_of(max, self.shares.of_others(user).count, share).max(1);
            self.shares.of(Some(user)).count >= most
        });
        if own.is_none() && self.groups.len() < self.options.groups_max {
            return Ok(());
        }
        let groups = self.groups.iter();
        let groups = groups.filter(|(_, g)| own.is_none() || g.owner() == own);
        let empty = groups.filter_map(|(id, g)| Some((g.empty_since_ms()?, id.clone())));
        let (_, id) = empty.min().ok_or(GroupError::NoRoom)?;
        self.forget(&id);
        Ok(())
    }

    /// Handles SyncGroup.
    pub fn sync(&mut self, group: &Arc<str>, sync: Sync, now: u64, responses: &mut Vec<Response>) {
        let owner = self.groups.get(group).and_then(AnyGroup::owner);
        let budget = self.budget(owner);
        let error = match check_id(group) {
            Ok(()) if self.groups.contains_key(group) => {
                let ticket = sync.ticket;
                let known =
                    self.with_classic(group, now, responses, |g, cx| g.sync(sync, budget, cx));
                if known.is_none() {
                    responses.push(Response::Sync(ticket, Err(GroupError::UnknownMember)));
                }
                return;
            }
            Ok(()) => GroupError::UnknownMember,
            Err(error) => error,
        };
        responses.push(Response::Sync(sync.ticket, Err(error)));
    }

    /// Handles a classic Heartbeat.
    ///
    /// # Errors
    /// The error to return to the member, which determines how it recovers.
    pub fn heartbeat(
        &mut self,
        group: &Arc<str>,
        member: &MemberRef,
        generation: i32,
        now: u64,
        responses: &mut Vec<Response>,
    ) -> Result<(), GroupError> {
        check_id(group)?;
        self.with_classic(group, now, responses, |g, cx| {
            g.heartbeat(member, generation, cx)
        })
        .unwrap_or(Err(GroupError::UnknownMember))
    }

    /// Handles LeaveGroup, from the member or an administrator.
    ///
    /// # Errors
    /// When there is no such member, or another member has taken over its instance id.
    pub fn leave(
        &mut self,
        group: &Arc<str>,
        leaver: &Leaver,
        now: u64,
        responses: &mut Vec<Response>,
    ) -> Result<(), GroupError> {
        check_id(group)?;
        let left = self.with(group, now, responses, |group, cx| match group {
            AnyGroup::Classic(group) => group.leave(leaver, cx),
            AnyGroup::Consumer(group) => group.leave(leaver, now),
        });
        left.unwrap_or(Err(GroupError::UnknownMember))
    }

    /// Checks that the client may commit offsets for the group now.
    ///
    /// # Errors
    /// Why the commit is rejected.
    pub fn check_commit(
        &mut self,
        group: &Arc<str>,
        commit: &Commit,
        now: u64,
        responses: &mut Vec<Response>,
    ) -> Result<(), GroupError> {
        check_id(group)?;
        let checked = self.with(group, now, responses, |group, cx| match group {
            AnyGroup::Classic(group) => group.check_commit(commit, cx),
            AnyGroup::Consumer(group) => group.check_commit(commit),
        });
        // No member has joined since the broker started, so any generation predates the restart.
        let unknown = if commit.generation < 0 {
            Ok(())
        } else {
            Err(GroupError::IllegalGeneration)
        };
        checked.unwrap_or(unknown)
    }

    /// Handles the disconnect of a waiting request.
    pub fn abandon(&mut self, group: &Arc<str>, ticket: Ticket, now: u64, out: &mut Vec<Response>) {
        self.with_classic(group, now, out, |g, cx| g.abandon(ticket, cx));
    }

    /// When [`Groups::expire`] should be called next, if ever.
    pub fn next_wake(&self) -> Option<u64> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Handles all expired deadlines.
    pub fn expire(&mut self, now: u64, responses: &mut Vec<Response>) {
        while let Some((at, group)) = self.wakes.first().cloned()
            && at <= now
        {
            let forget = self.with(&group, now, responses, |group, cx| match group {
                AnyGroup::Classic(group) => group.expire(cx),
                AnyGroup::Consumer(group) => group.expire(now),
            });
            if forget.unwrap_or(true) {
                self.forget(&group);
                self.wakes.remove(&(at, group));
            }
        }
    }

    /// Returns a group's state, or `None` if it has had no members recently.
    pub fn state(&self, group: &str) -> Option<GroupState> {
        self.groups.get(group).map(AnyGroup::state)
    }

    /// Lists the groups that have members, or recently had some.
    pub fn list(&self) -> Vec<Listed> {
        let groups = self.groups.iter();
        let listed = groups.map(|(id, group)| Listed {
            group: id.clone(),
            protocol_type: match group {
                AnyGroup::Classic(group) => group.protocol_type.clone(),
                AnyGroup::Consumer(_) => "consumer".into(),
            },
            is_consumer_protocol: matches!(group, AnyGroup::Consumer(_)),
            state: group.state(),
        });
        listed.collect()
    }

    /// Describes a group of either protocol.
    pub fn describe(&self, group: &str) -> Option<Described> {
        match self.groups.get(group)? {
            AnyGroup::Classic(group) => Some(group.describe()),
            AnyGroup::Consumer(group) => Some(group.describe().into()),
        }
    }

    /// Returns a group's subscribed topics. Empty if it has no members.
    ///
    /// # Errors
    /// [`GroupError::NonEmpty`] when the members are not consumers, so their topics are unknown.
    pub fn subscribed(&self, group: &str) -> Result<Subscribed, GroupError> {
        match self.groups.get(group) {
            Some(AnyGroup::Classic(g)) if !g.is_empty() && *g.protocol_type != *"consumer" => {
                Err(GroupError::NonEmpty)
            }
            Some(AnyGroup::Classic(g)) => Ok(g.subscribed()),
            Some(AnyGroup::Consumer(g)) => Ok(Subscribed::To(g.read_topics().collect())),
            None => Ok(Subscribed::To(BTreeSet::new())),
        }
    }

    /// Deletes an empty group. Its pending members must start over.
    ///
    /// # Errors
    /// [`GroupError::NonEmpty`], and [`GroupError::NotFound`] when it is not in memory: it may
    /// still have offsets.
    pub fn delete(&mut self, group: &str) -> Result<(), GroupError> {
        match self.groups.get(group) {
            None => Err(GroupError::NotFound),
            Some(g) if g.state() != GroupState::Empty => Err(GroupError::NonEmpty),
            Some(_) => {
                self.forget(group);
                Ok(())
            }
        }
    }

    /// Like [`Groups::with`], for an event that applies only to classic groups.
    fn with_classic<R>(
        &mut self,
        id: &Arc<str>,
        now: u64,
        responses: &mut Vec<Response>,
        event: impl FnOnce(&mut Group, &mut Context<'_>) -> R,
    ) -> Option<R> {
        let event = |group: &mut AnyGroup, cx: &mut Context<'_>| match group {
            AnyGroup::Classic(group) => Some(event(group, cx)),
            AnyGroup::Consumer(_) => None,
        };
        self.with(id, now, responses, event)?
    }

    /// Runs an event on one group, then updates the group's byte count and deadline.
    fn with<R>(
        &mut self,
        id: &Arc<str>,
        now: u64,
        responses: &mut Vec<Response>,
        event: impl FnOnce(&mut AnyGroup, &mut Context<'_>) -> R,
    ) -> Option<R> {
        let options = &self.options;
        let group = self.groups.get_mut(id)?;
        let (bytes, wake) = (group.bytes(), group.wake_ms());
        let mut cx = Context {
            now,
            options,
            responses,
        };
        let result = event(group, &mut cx);
        if group.bytes() != bytes {
            let owner = group.owner();
            self.shares.take(owner, Taken::bytes(group.bytes()));
            self.shares.give_back(owner, Taken::bytes(bytes));
        }
        if group.wake_ms() != wake {
            if let Some(at) = wake {
                self.wakes.remove(&(at, id.clone()));
            }
            if let Some(at) = group.wake_ms() {
                self.wakes.insert((at, id.clone()));
            }
        }
        Some(result)
    }

    /// Asserts that the incrementally maintained counts match a recount.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        for group in self.groups.values() {
            match group {
                AnyGroup::Classic(group) => group.check_invariants(),
                AnyGroup::Consumer(group) => group.check_invariants(),
            }
        }
        let all = Taken {
            count: self.groups.len(),
            bytes: self.groups.values().map(AnyGroup::bytes).sum(),
        };
        assert_eq!(self.shares.all(), all);
        let wakes = self
            .groups
            .iter()
            .filter_map(|(id, g)| Some((g.wake_ms()?, id.clone())));
        assert_eq!(self.wakes, wakes.collect::<BTreeSet<_>>());
    }

    fn forget(&mut self, id: &str) {
        if let Some((id, group)) = self.groups.remove_entry(id) {
            let taken = Taken {
                count: 1,
                bytes: group.bytes(),
            };
            self.shares.give_back(group.owner(), taken);
            if let Some(at) = group.wake_ms() {
                self.wakes.remove(&(at, id));
            }
        }
    }
}

fn check_id(group: &str) -> Result<(), GroupError> {
    let allowed = 1..=limits::GROUP_ID_BYTES_MAX;
    let fits = allowed.contains(&group.len());
    fits.then_some(()).ok_or(GroupError::InvalidGroupId)
}
