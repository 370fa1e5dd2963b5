//! The targets of a destination: each has its queue, one window and one backoff.
//!
//! When more retries are due than a target can take, some are deferred beyond their backoff,
//! possibly several times. If a failing target's backlog has a message as large as a page, other
//! messages' first attempts can be late after a long outage of that target.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use outbox_core::{Attempt, PageLimit, Pending, Targets};
use tokio::time::Instant;

use super::evidence::{Evidence, Suspect};
use super::job::{Job, partition_of};
use super::streak::Streak;
use super::window::Window;
use crate::limits::PROBE_MESSAGES;

pub(super) type TargetId = usize;

/// What the last calls have shown about a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Working,
    /// First attempts fail for an unknown cause. They continue at a bounded rate.
    Failing,
    /// It has reported an outage. One message probes it after each backoff.
    Held,
}

/// A target's first attempts, or its retries. Each lane has at most one call in progress, unless
/// the target is pipelined and [calm](Target::is_calm).
pub(super) struct Lane {
    pub jobs: VecDeque<Job>,
    /// The number of the newest call in progress.
    pub call: Option<u64>,
    /// When the next call may begin.
    pub resume_at: Instant,
}

impl Lane {
    fn new(now: Instant) -> Self {
        Self {
            jobs: VecDeque::new(),
            call: None,
            resume_at: now,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.jobs.is_empty() && self.call.is_none()
    }
}

pub(super) struct Target {
    name: Arc<str>,
    /// First attempts. The jobs of one key are in order.
    pub first: Lane,
    /// Jobs that have failed before. None has an earlier job of its key in memory.
    pub retry: Lane,
    pub window: Window,
    pub state: State,
    /// Calls in a row in which nothing passed and no message was at fault.
    pub failures: u32,
    /// Since when it has been held, failing or slow.
    pub troubled_since: Option<Instant>,
    /// Since when retries have kept the next records from being read.
    pub retries_since: Option<Instant>,
    /// When the last deferred job is due.
    pub deferred_until: Instant,
    pub evidence: Evidence,
    pub streak: Option<Streak>,
    /// It is in [`Table::ready`].
    pub is_listed: bool,
    timer: Option<Instant>,
}

impl Target {
    pub fn lane(&self, attempt: Attempt) -> &Lane {
        match attempt {
            Attempt::Retry => &self.retry,
            _ => &self.first,
        }
    }

    pub fn lane_mut(&mut self, attempt: Attempt) -> &mut Lane {
        match attempt {
            Attempt::Retry => &mut self.retry,
            _ => &mut self.first,
        }
    }

    pub fn jobs(&mut self, attempt: Attempt) -> &mut VecDeque<Job> {
        &mut self.lane_mut(attempt).jobs
    }

    /// Returns the queue for a retry that joins it. Its wait is timed, because no further records
    /// are read until it has left or has a new record.
    pub fn queue_retry(&mut self, now: Instant) -> &mut VecDeque<Job> {
        self.retries_since.get_or_insert(now);
        &mut self.retry.jobs
    }

    /// Sets when both lanes may continue.
    pub fn resume_at(&mut self, at: Instant) {
        (self.first.resume_at, self.retry.resume_at) = (at, at);
    }

    /// Ends its backoff, and gives it the time to recover before its jobs are deferred again.
    pub fn hurry(&mut self, now: Instant) {
        self.resume_at(now);
        (self.failures, self.deferred_until) = (0, now);
        self.troubled_since = self.troubled_since.map(|_| now);
    }

    /// Gives half of the next probe to the newest first attempts, so that a good message does not
    /// wait for a backlog of rejected ones. None overtakes a job of its key.
    pub fn promote_newest(&mut self) {
        let (jobs, half, mut keys) = (&mut self.first.jobs, PROBE_MESSAGES / 2, HashSet::new());
        let is_head = |index: &usize| {
            let Job { message, ticket } = &jobs[*index];
            ticket.key(message).is_none_or(|key| keys.insert(key))
        };
        let heads: Vec<_> = (0..jobs.len()).filter(is_head).collect();
        let newest = heads.into_iter().rev().take(half).filter(|at| *at >= half);
        let newest: Vec<_> = newest.filter_map(|index| jobs.remove(index)).collect();
        for job in newest {
            jobs.insert(half, job);
        }
    }

    /// Returns how many jobs a call may take now.
    pub fn room(&self, attempt: Attempt, now: Instant) -> usize {
        let (lane, is_retry) = (self.lane(attempt), attempt == Attempt::Retry);
        if lane.call.is_some() || now < lane.resume_at {
            return 0;
        }
        lane.jobs.len().min(match self.state {
            State::Held if self.retry.call.is_some() || (is_retry && !self.first.is_idle()) => 0,
            State::Held => 1,
            _ if is_retry && self.failures > 0 => 1,
            State::Working if !is_retry => usize::MAX,
            _ => PROBE_MESSAGES,
        })
    }

    /// Returns whether it works, and has only first attempts.
    pub fn is_calm(&self, now: Instant) -> bool {
        (self.state, self.failures, self.troubled_since) == (State::Working, 0, None)
            && self.retry.is_idle()
            && self.first.resume_at <= now
    }

    pub fn is_ready(&self, now: Instant) -> bool {
        self.room(Attempt::First, now) + self.room(Attempt::Retry, now) > 0
    }

    pub fn is_idle(&self) -> bool {
        self.first.is_idle() && self.retry.is_idle()
    }
}

/// Targets that may be ready for a call, in the order in which they became so.
#[derive(Default)]
pub(super) struct Ready {
    pub healthy: VecDeque<TargetId>,
    pub troubled: VecDeque<TargetId>,
}

/// The targets that have jobs, or of which something is remembered.
pub(super) struct Table {
    pub naming: Targets,
    page: PageLimit,
    targets: Vec<Target>,
    ids: HashMap<Arc<str>, TargetId>,
    free: Vec<TargetId>,
    pub ready: Ready,
    /// Targets that have changed since they were reviewed.
    pub changed: BTreeSet<TargetId>,
    timers: BTreeSet<(Instant, TargetId)>,
}

impl Table {
    pub fn new(naming: Targets, page: PageLimit) -> Self {
        Self {
            naming,
            page,
            targets: Vec::new(),
            ids: HashMap::new(),
            free: Vec::new(),
            ready: Default::default(),
            changed: BTreeSet::new(),
            timers: BTreeSet::new(),
        }
    }

    /// Returns the target with this name, and schedules its review.
    pub fn get(&mut self, name: &Arc<str>, now: Instant) -> TargetId {
        let id = self.find(name).unwrap_or_else(|| {
            let target = Target {
                name: name.clone(),
                first: Lane::new(now),
                retry: Lane::new(now),
                window: Window::new(self.page),
                state: State::Working,
                failures: 0,
                troubled_since: None,
                retries_since: None,
                deferred_until: now,
                evidence: Evidence::default(),
                streak: None,
                is_listed: false,
                timer: None,
            };
            let id = self.free.pop().unwrap_or(self.targets.len());
            match self.targets.get_mut(id) {
                Some(slot) => *slot = target,
                None => self.targets.push(target),
            }
            self.ids.insert(name.clone(), id);
            id
        });
        self.changed.insert(id);
        id
    }

    /// Returns the target of `message`. Passing the previous message's target saves a lookup.
    pub fn of(&mut self, message: &Pending, last: Option<TargetId>, now: Instant) -> TargetId {
        let name = self.naming.of(&message.topic, message.key.as_deref());
        let known = last.filter(|id| *self.name(*id) == name);
        known.unwrap_or_else(|| self.get(&name, now))
    }

    /// Changes the naming, and moves every suspect and queued job to its new target. The jobs of a
    /// key were in one queue, so they stay in order.
    pub fn rename(&mut self, naming: Targets, now: Instant) {
        let keeps_names = naming.clone().serial() == self.naming.clone().serial();
        self.naming = naming;
        for target in &mut self.targets {
            for job in target.first.jobs.iter_mut().chain(&mut target.retry.jobs) {
                job.ticket.partition = partition_of(&self.naming, &job.message);
            }
        }
        if keeps_names {
            return;
        }
        let (naming, mut suspects, mut jobs) = (self.naming.clone(), Vec::new(), Vec::new());
        let name_of = |suspect: &Suspect| naming.of(&suspect.topic, suspect.key.as_deref());
        for id in self.all() {
            let target = &mut self.targets[id];
            suspects.extend(
                target
                    .evidence
                    .release(|suspect| name_of(suspect) != target.name),
            );
            for attempt in [Attempt::First, Attempt::Retry] {
                jobs.extend(target.jobs(attempt).drain(..).map(|job| (attempt, job)));
            }
            self.changed.insert(id);
        }
        for (seq, suspect) in suspects {
            let id = self.get(&name_of(&suspect), now);
            self.targets[id].evidence.adopt(seq, suspect);
        }
        for (attempt, mut job) in jobs {
            job.ticket.target = self.of(&job.message, None, now);
            let target = &mut self.targets[job.ticket.target];
            match attempt {
                Attempt::Retry => target.queue_retry(now).push_back(job),
                _ => target.first.jobs.push_back(job),
            }
        }
    }

    pub fn find(&self, name: &str) -> Option<TargetId> {
        self.ids.get(name).copied()
    }

    pub fn name(&self, id: TargetId) -> &Arc<str> {
        &self.targets[id].name
    }

    pub fn len(&self) -> usize {
        self.ids.len()
    }

    /// Returns every target, in a repeatable order.
    pub fn all(&self) -> BTreeSet<TargetId> {
        self.ids.values().copied().collect()
    }

    pub fn remove(&mut self, id: TargetId) {
        self.wake_at(id, None);
        self.ids.remove(&self.targets[id].name);
        self.targets[id].first.jobs = VecDeque::new();
        self.free.push(id);
    }

    /// Sets when the target is reviewed next.
    pub fn wake_at(&mut self, id: TargetId, at: Option<Instant>) {
        if let Some(old) = std::mem::replace(&mut self.targets[id].timer, at) {
            self.timers.remove(&(old, id));
        }
        self.timers.extend(at.map(|at| (at, id)));
    }

    pub fn next_wake(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns a target that has changed, or whose timer has expired.
    pub fn next_to_review(&mut self, now: Instant) -> Option<TargetId> {
        let expired = self.timers.first().filter(|(at, _)| *at <= now);
        let expired = expired.map(|(_, id)| *id);
        self.changed.pop_first().or(expired)
    }
}

impl Index<TargetId> for Table {
    type Output = Target;

    fn index(&self, id: TargetId) -> &Target {
        &self.targets[id]
    }
}

impl IndexMut<TargetId> for Table {
    fn index_mut(&mut self, id: TargetId) -> &mut Target {
        &mut self.targets[id]
    }
}
