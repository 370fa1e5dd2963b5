//! The state machine of one KIP-848 group.
//!
//! **A partition has one owner at a time.** It is `taken` from when it is assigned to a member
//! until that member acknowledges its revocation or is removed. No other member gets it meanwhile.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use super::assignor::{Assignor, Reader};
use super::heartbeat::{Heartbeat, HeartbeatOutcome, JOINS, LEAVES, PAUSES};
use super::member::Member;
use super::names::{KnownNames, Names};
use super::topics::{Partition, Partitions, Topic, Topics};
use crate::group::{Commit, GroupError, GroupOptions, MemberRef, limits};

/// The context of a heartbeat.
pub struct HeartbeatContext<'a> {
    /// Monotonic time, in ms.
    pub now: u64,
    pub options: &'a GroupOptions,
    /// How many more bytes the group may use.
    pub budget: usize,
    /// Looks up a topic by name.
    pub topic: &'a dyn Fn(&str) -> Option<Topic>,
}

/// One group with its members.
#[derive(Debug)]
pub struct ConsumerGroup {
    /// The user of the first member, if it authenticated as one.
    pub owner: Option<Arc<str>>,
    /// Rises with each new target assignment, after members, subscriptions or topics change.
    pub epoch: i32,
    pub members: BTreeMap<Arc<str>, Member>,
    /// Group instance id → member id.
    instances: BTreeMap<Arc<str>, Arc<str>>,
    /// The interned subscriptions.
    known: KnownNames,
    /// The subscribed topics, as of the last refresh.
    pub topics: Topics,
    refreshed_ms: u64,
    /// Whether the target assignment must be recomputed.
    stale: bool,
    /// The earliest time to recompute it.
    backoff_until_ms: u64,
    /// The partitions that are assigned or still being revoked.
    taken: HashSet<Partition>,
    /// The group's accounted memory.
    pub bytes: usize,
    /// At or before the next deadline.
    pub wake_ms: Option<u64>,
    /// When the last member left.
    empty_since_ms: u64,
}

impl ConsumerGroup {
    /// Creates an empty group. Its first assignment waits until `backoff_until_ms`.
    pub fn new(now: u64, owner: Option<Arc<str>>, backoff_until_ms: u64) -> Self {
        Self {
            owner,
            epoch: 1,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            known: KnownNames::default(),
            topics: Topics::new(),
            refreshed_ms: now,
            stale: false,
            backoff_until_ms,
            taken: HashSet::new(),
            bytes: 0,
            wake_ms: None,
            empty_since_ms: now,
        }
    }

    /// Returns how many bytes a heartbeat can add to the group. Zero if the subscription is
    /// unchanged.
    pub fn adds(&self, beat: &Heartbeat) -> usize {
        match self.members.get(self.stored_id(beat)) {
            Some(member) => beat
                .subscription_bytes()
                .saturating_sub(member.subscription_bytes()),
            None if beat.epoch == JOINS => beat.bytes(),
            // The heartbeat will fail with UNKNOWN_MEMBER_ID.
            None => 0,
        }
    }

    /// Returns the id under which the member is stored. A restarted static member sends a different
    /// one.
    fn stored_id<'a>(&'a self, beat: &'a Heartbeat) -> &'a Arc<str> {
        let named = beat.instance.as_ref().and_then(|i| self.instances.get(i));
        named.unwrap_or(&beat.member)
    }

    /// Handles a heartbeat: updates the member, reconciles it, and returns its assignment.
    pub fn beat(
        &mut self,
        beat: Heartbeat,
        context: &HeartbeatContext<'_>,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let joined = match beat.epoch {
            LEAVES | PAUSES => return self.handle_leave(&beat, context.now),
            JOINS => self.admit(&beat, context)?,
            _ => self.check(&beat).map(|()| false)?,
        };
        // The member may have missed the last response, or lost its state.
        let lacks = self.members[&beat.member].epoch != beat.epoch || beat.epoch == JOINS;
        let is_full_request = beat.owned.is_some()
            && beat.rebalance_timeout_ms.is_some()
            && (beat.names.is_some() || beat.pattern.is_some());
        let (member, owned) = (beat.member.clone(), beat.owned.clone());
        let joins = beat.epoch == JOINS;
        self.stale |= self.update(beat, context) || joined;
        if let Err(error) = self.catch_up(joins, context) {
            self.remove_member(&member, context.now);
            return Err(error);
        }
        let differs = self.reconcile(&member, owned.as_ref(), context.now);
        let is_settled = self.is_settled();
        let member = &self.members[&member];
        let sends_assignment = lacks || is_full_request || differs;
        Ok(HeartbeatOutcome {
            epoch: member.epoch,
            interval_ms: match is_settled {
                true => limits::CONSUMER_HEARTBEAT_MS,
                false => limits::CONSUMER_QUICK_HEARTBEAT_MS,
            },
            assignment: sends_assignment.then(|| member.assigned.clone()),
        })
    }

    /// Adds a member, resets a rejoining one, or replaces a static member's previous instance.
    /// Returns whether the group grew.
    fn admit(
        &mut self,
        beat: &Heartbeat,
        context: &HeartbeatContext<'_>,
    ) -> Result<bool, GroupError> {
        let id = &beat.member;
        let before = self.stored_id(beat).clone();
        if let Some(mut member) = self.members.remove(&before) {
            if before != *id && !member.is_away() {
                self.members.insert(before, member);
                return Err(GroupError::UnreleasedInstance);
            }
            for partition in member.release() {
                self.taken.remove(&partition);
            }
            (member.epoch, member.previous_epoch) = (JOINS, JOINS);
            self.members.insert(id.clone(), member);
            self.name(beat);
            return Ok(false);
        }
        if self.members.len() >= context.options.members_max {
            return Err(GroupError::GroupFull);
        }
        self.members
            .insert(id.clone(), Member::new(beat, context.now));
        self.name(beat);
        Ok(true)
    }

    fn name(&mut self, beat: &Heartbeat) {
        if let Some(instance) = &beat.instance {
            self.instances.insert(instance.clone(), beat.member.clone());
        }
    }

    /// Validates the member's identity and epoch.
    fn check(&self, beat: &Heartbeat) -> Result<(), GroupError> {
        let member = self.member(&beat.member, beat.instance.as_ref())?;
        // A member that missed the last response has the previous epoch, and a subset of its
        // assignment.
        let owned = beat.owned.as_ref();
        let is_behind = beat.epoch == member.previous_epoch
            && owned.is_some_and(|owned| owned.is_subset(&member.assigned));
        let known = beat.epoch == member.epoch || is_behind;
        known.then_some(()).ok_or(GroupError::FencedEpoch)
    }

    fn member(&self, id: &str, instance: Option<&Arc<str>>) -> Result<&Member, GroupError> {
        if let Some(instance) = instance {
            let known = self.instances.get(instance);
            let known = known.ok_or(GroupError::UnknownMember)?;
            if **known != *id {
                return Err(GroupError::FencedInstance);
            }
        }
        self.members.get(id).ok_or(GroupError::UnknownMember)
    }

    /// Applies the heartbeat's fields to the member. Returns whether its subscription or assignor
    /// changed.
    fn update(&mut self, beat: Heartbeat, context: &HeartbeatContext<'_>) -> bool {
        let now = context.now;
        let names = beat.names.map(|names| self.known.shared(names));
        let matched = beat.matched.map(|names| self.known.shared(names));
        let Some(member) = self.members.get_mut(&beat.member) else {
            return false;
        };
        member.client = beat.client;
        member.expires_ms = now.saturating_add(context.options.session_timeout_ms);
        member.rebalance_timeout_ms = beat
            .rebalance_timeout_ms
            .unwrap_or(member.rebalance_timeout_ms);
        if let Some(pattern) = beat.pattern {
            member.pattern = Some(pattern).filter(|pattern| !pattern.is_empty());
        }
        if let Some(matched) = matched {
            (member.matched, member.matched_ms) = (matched, now);
        }
        member.names = names.unwrap_or_else(|| member.names.clone());
        let reads = match (member.names.is_empty(), member.matched.is_empty()) {
            (_, true) => member.names.clone(),
            (true, false) => member.matched.clone(),
            (false, false) => Arc::new(&*member.names | &*member.matched),
        };
        let mut changed = reads != member.reads;
        if changed {
            member.reads = reads;
        }
        if beat.assignor.is_some() && beat.assignor != member.assignor {
            member.assignor = beat.assignor;
            changed = true;
        }
        let expires_ms = member.expires_ms;
        self.wake_by(expires_ms);
        changed
    }

    /// Whether every member has reached its target assignment.
    pub fn is_settled(&self) -> bool {
        !self.stale && self.members.values().all(|m| m.is_settled(self.epoch))
    }

    /// Refreshes topic metadata periodically, and recomputes the target assignment after a change.
    /// In a large group both block the coordinator for milliseconds. A backoff follows, so that a
    /// member that keeps joining and leaving cannot stall the others.
    fn catch_up(&mut self, joins: bool, context: &HeartbeatContext<'_>) -> Result<(), GroupError> {
        let due = match self.stale {
            true => self.backoff_until_ms,
            false => self
                .refreshed_ms
                .saturating_add(limits::CONSUMER_REFRESH_MS),
        };
        if context.now < due {
            return Ok(());
        }
        let differ = match self.refresh_topics(context) {
            // Existing members continue with the old metadata. A joining member gets the error,
            // because its subscription may be what exceeds the limit.
            Err(_) if !joins => false,
            refreshed => refreshed?,
        };
        if self.stale || differ {
            self.assign();
        }
        let rest = self.bytes / limits::CONSUMER_BYTES_EACH_MS;
        self.backoff_until_ms = context.now.saturating_add(rest as u64);
        Ok(())
    }

    /// Refreshes the subscribed topics' metadata. Returns whether it changed.
    fn refresh_topics(&mut self, context: &HeartbeatContext<'_>) -> Result<bool, GroupError> {
        self.refreshed_ms = context.now;
        let mut topics = Topics::new();
        for names in self.subscriptions() {
            for name in names.iter() {
                if !topics.contains_key(name) {
                    let topic = (context.topic)(name);
                    topics.extend(topic.map(|topic| (name.clone(), topic)));
                }
            }
        }
        if topics == self.topics {
            return Ok(false);
        }
        let more = weight(&topics).saturating_sub(weight(&self.topics));
        if more > context.budget {
            tracing::debug!(
                "a group subscribes to more partitions than the coordinator's limit allows"
            );
            return Err(GroupError::NoRoom);
        }
        self.topics = topics;
        Ok(true)
    }

    /// Returns the distinct subscriptions.
    fn subscriptions(&self) -> Vec<Names> {
        let mut seen = HashSet::new();
        let reads = self.members.values().map(|member| &member.reads);
        let first = reads.filter(|reads| seen.insert(Arc::as_ptr(reads)));
        first.cloned().collect()
    }

    /// Returns the assignor that most members prefer.
    pub fn assignor(&self) -> Assignor {
        let wanted = |assignor| {
            let members = self.members.values();
            members.filter(|m| m.assignor == Some(assignor)).count()
        };
        match wanted(Assignor::Range) > wanted(Assignor::Uniform) {
            true => Assignor::Range,
            false => Assignor::Uniform,
        }
    }

    /// Recomputes the target assignment.
    fn assign(&mut self) {
        self.epoch += 1;
        self.stale = false;
        let readers = self.members.values().map(|member| Reader {
            topics: &member.reads,
            had: &member.target,
        });
        let readers: Vec<Reader<'_>> = readers.collect();
        let shares = self.assignor().assign(&self.topics, &readers);
        for (member, share) in self.members.values_mut().zip(shares) {
            member.target = share;
        }
        self.weigh();
    }

    /// Moves a member toward its target: it first revokes partitions, then takes those that are
    /// free. Returns whether its assignment changed.
    fn reconcile(&mut self, id: &Arc<str>, owned: Option<&Partitions>, now: u64) -> bool {
        let Some(member) = self.members.get_mut(id) else {
            return false;
        };
        member.complete_revocation(owned, &mut self.taken);
        if !member.revoking.is_empty() {
            return false;
        }
        member.revoking = &member.assigned - &member.target;
        let revokes = !member.revoking.is_empty();
        if revokes {
            member.assigned = &member.assigned & &member.target;
            // The member never acknowledges revoking partitions that it was assigned in a lost
            // response, so release those now.
            member.complete_revocation(owned, &mut self.taken);
        }
        if !member.revoking.is_empty() {
            let revoke_by = now.saturating_add(member.rebalance_timeout_ms);
            member.revoke_by_ms = Some(revoke_by);
            self.wake_by(revoke_by);
            return true;
        }
        let had = member.assigned.len();
        if had < member.target.len() {
            for partition in &member.target - &member.assigned {
                if self.taken.insert(partition) {
                    member.assigned.insert(partition);
                }
            }
        }
        if member.epoch != self.epoch {
            (member.previous_epoch, member.epoch) = (member.epoch, self.epoch);
        }
        revokes || member.assigned.len() != had
    }

    /// Handles a member that leaves, permanently or temporarily.
    fn handle_leave(&mut self, beat: &Heartbeat, now: u64) -> Result<HeartbeatOutcome, GroupError> {
        self.member(&beat.member, beat.instance.as_ref())?;
        match self.members.get_mut(&beat.member) {
            Some(member) if beat.epoch == PAUSES && member.instance.is_some() => {
                member.epoch = PAUSES;
            }
            _ => self.remove_member(&beat.member.clone(), now),
        }
        Ok(HeartbeatOutcome {
            epoch: beat.epoch,
            interval_ms: 0,
            assignment: None,
        })
    }

    /// Removes a member on an administrator's request, by member id or group instance id.
    pub fn leave(&mut self, leaver: &MemberRef, now: u64) -> Result<(), GroupError> {
        let named = leaver.instance.as_ref().and_then(|i| self.instances.get(i));
        let id = match leaver.id.is_empty() {
            true => named.ok_or(GroupError::UnknownMember)?.clone(),
            false => leaver.id.clone(),
        };
        self.member(&id, leaver.instance.as_ref())?;
        self.remove_member(&id, now);
        Ok(())
    }

    /// Removes a member. Its partitions are reassigned on a later heartbeat of another member.
    fn remove_member(&mut self, id: &Arc<str>, now: u64) {
        let Some(mut member) = self.members.remove(id) else {
            return;
        };
        for partition in member.release() {
            self.taken.remove(&partition);
        }
        if let Some(instance) = &member.instance {
            self.instances.remove(instance);
        }
        if self.members.is_empty() {
            self.empty_since_ms = now;
            self.wake_by(now.saturating_add(limits::EMPTY_GROUP_KEPT_MS));
            self.topics.clear();
            self.known = KnownNames::default();
        }
        self.stale = true;
        self.weigh();
    }

    /// When the group became empty, or `None` if it has members.
    pub fn empty_since_ms(&self) -> Option<u64> {
        self.members.is_empty().then_some(self.empty_since_ms)
    }

    /// Handles expired deadlines. Returns whether the group can be dropped.
    pub fn expire(&mut self, now: u64) -> bool {
        let late = self.members.iter().filter(|(_, m)| m.deadline_ms() <= now);
        let late: Vec<Arc<str>> = late.map(|(id, _)| id.clone()).collect();
        for id in &late {
            tracing::info!(
                member = &**id,
                "removed a member that timed out or did not release its revoked partitions"
            );
            self.remove_member(id, now);
        }
        let kept_until = self
            .empty_since_ms
            .saturating_add(limits::EMPTY_GROUP_KEPT_MS);
        let next = self.members.values().map(Member::deadline_ms).min();
        self.wake_ms = Some(next.unwrap_or(kept_until));
        self.members.is_empty() && kept_until <= now
    }

    /// Checks that the client may commit offsets for the group now.
    pub fn check_commit(&self, commit: &Commit) -> Result<(), GroupError> {
        let member = &commit.member;
        let names_nobody = member.id.is_empty() && member.instance.is_none();
        if commit.generation < 0
            && (self.members.is_empty() || (commit.transactional && names_nobody))
        {
            return Ok(());
        }
        self.check_epoch(&member.id, commit.generation)
    }

    /// Validates the member's identity and epoch.
    pub fn check_epoch(&self, id: &str, epoch: i32) -> Result<(), GroupError> {
        let member = self.member(id, None)?;
        let same = member.epoch == epoch;
        same.then_some(()).ok_or(GroupError::StaleEpoch)
    }

    /// Returns a member's subscription regex if it is due to be matched again.
    pub fn pattern_due(&self, id: &str, now: u64) -> Option<Arc<str>> {
        let member = self.members.get(id)?;
        let due = member.matched_ms.saturating_add(limits::CONSUMER_MATCH_MS) <= now;
        member.pattern.clone().filter(|_| due)
    }

    fn wake_by(&mut self, at: u64) {
        self.wake_ms = Some(self.wake_ms.map_or(at, |earlier| earlier.min(at)));
    }

    fn weigh(&mut self) {
        let subscriptions = self.subscriptions();
        let names = subscriptions.iter().flat_map(|names| names.iter());
        let names: usize = names
            .map(|name| limits::TOPIC_NAME_OVERHEAD_BYTES + name.len())
            .sum();
        let members = self.members.iter();
        let members: usize = members.map(|(id, member)| member.bytes(id)).sum();
        self.bytes = names + members + weight(&self.topics);
    }

    /// Asserts the invariants: no partition has two owners, `taken` is accurate, and equal
    /// subscriptions are interned.
    #[cfg(test)]
    pub fn check_invariants(&self) {
        let mut taken = HashSet::new();
        for member in self.members.values() {
            for partition in member.assigned.iter().chain(&member.revoking) {
                assert!(taken.insert(*partition), "{partition:?} has two readers");
            }
        }
        assert_eq!(taken, self.taken);
        let mut first = BTreeMap::new();
        for member in self.members.values() {
            for names in [&member.names, &member.matched] {
                let same = first.entry(&**names).or_insert(names);
                assert!(names.is_empty() || Arc::ptr_eq(same, names));
            }
        }
    }
}

/// The accounted bytes for tracking these topics' partition assignments.
fn weight(topics: &Topics) -> usize {
    partitions(topics) * limits::ASSIGNED_PARTITION_BYTES
}

/// The total number of partitions.
pub fn partitions(topics: &Topics) -> usize {
    topics.values().map(|topic| topic.partitions as usize).sum()
}
