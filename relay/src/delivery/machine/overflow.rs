//! Targets that have fallen behind: their jobs get delivery records, so that the others continue.

use std::collections::HashSet;
use std::time::Duration;

use outbox_core::{Attempt, KeyRef, Seq};

use super::{Delivery, Now, Phase};
use crate::delivery::evidence::hold_time;
use crate::delivery::job::{Hold, Job};
use crate::delivery::ledger::UnitId;
use crate::delivery::target::{State, TargetId};
use crate::limits::{
    DEFER_BYTES_RATE, DEFER_SPACING, HELD_RETRY_MAX, HELD_RETRY_STEP, PROBE_MESSAGES, TARGET_GRACE,
    WINDOW_START,
};

/// What becomes of a queued job whose key is not stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Stay,
    /// It stays, and gets a record.
    Record,
    /// It leaves memory for at least this long. One that has failed follows its own backoff.
    Defer(Duration),
}

impl Delivery {
    /// Decides what a target does next, and when it is reviewed again.
    pub(super) fn review(&mut self, id: TargetId, now: Now) {
        let (target, is_divided) = (&self.targets[id], self.is_divided());
        let calling = target.first.call.and_then(|call| self.calls.get(&call));
        // Jobs from records keep other targets' records waiting, however quick each call is.
        let next = calling.map(|call| &call.tickets[0]);
        let mut next = next
            .into_iter()
            .chain(target.first.jobs.front().map(|job| &job.ticket));
        let pinned = next
            .any(|ticket| ticket.stage.is_pinned())
            .then_some(self.loaded_at);
        let calling = calling.map(|call| call.began).into_iter().chain(pinned);
        let calling = calling.min().filter(|_| is_divided);
        // With one target there is nothing else to deliver, unless it fails single messages.
        let has_others = !self.targets.naming.is_one() || target.state == State::Failing;
        let troubled = target.troubled_since.into_iter().chain(calling).min();
        let troubled = troubled.filter(|_| has_others);
        // Retries that join a slow call's queue get only what is left of that call's grace.
        let retrying = target.retry.call.and_then(|call| self.calls.get(&call));
        let retries = (target.retries_since)
            .map(|since| retrying.map_or(since, |call| since.min(call.began)));
        let behind_at = [troubled, retries].map(|since| Some(since? + TARGET_GRACE));
        let [first_is_behind, retry_is_behind] =
            behind_at.map(|at| at.is_some_and(|at| at <= now.at));
        let backs_off = target.failures > 0 && target.retries_since.is_some();
        if let (Some(since), true, false) = (troubled, first_is_behind, self.is_halted()) {
            // A target may have recovered while it had nothing to do.
            let seen = calling.unwrap_or(now.at);
            let idle = seen.saturating_duration_since(target.first.resume_at.max(since));
            self.overflow(id, Attempt::First, now.at - since - idle, now);
        }
        if (retry_is_behind || backs_off) && !self.is_halted() {
            let waited = troubled.map_or(Duration::ZERO, |since| now.at - since);
            self.overflow(id, Attempt::Retry, waited, now);
            self.targets[id].retries_since = None;
        }
        let judge_at = self.judge_streak(id, now);
        let target = &mut self.targets[id];
        if target.retry.is_idle() {
            target.retries_since = None;
        }
        let resume_at = [target.first.resume_at, target.retry.resume_at];
        let times = behind_at
            .into_iter()
            .flatten()
            .chain(resume_at)
            .chain(judge_at);
        let mut wake = times.filter(|at| *at > now.at).min();
        if target.is_idle() && !target.is_listed && target.evidence.is_empty() {
            // A slow target is remembered, or each of its messages would hold the cursor again.
            let last = target.first.resume_at.max(target.retry.resume_at);
            match target.troubled_since.map(|_| last + HELD_RETRY_MAX) {
                Some(until) if until > now.at => wake = wake.or(Some(until)),
                _ => return self.targets.remove(id),
            }
        } else if target.is_ready(now.at) && !std::mem::replace(&mut target.is_listed, true) {
            match target.troubled_since {
                Some(_) => self.targets.ready.troubled.push_back(id),
                None => self.targets.ready.healthy.push_back(id),
            }
        }
        self.targets.wake_at(id, wake);
    }

    /// Keeps the oldest and the newest jobs in memory, with records, and defers those in between.
    fn overflow(&mut self, id: TargetId, attempt: Attempt, waited: Duration, now: Now) {
        // During an outage of the whole broker, new messages wait at the cursor.
        let lasts = self
            .link
            .down
            .as_ref()
            .is_some_and(|down| now.at - down.since >= TARGET_GRACE);
        if (lasts || self.link.is_unreachable) && attempt == Attempt::First {
            return;
        }
        let earlier = self.record_call(id, attempt, now);
        let (targets, share) = (self.targets.len(), self.share);
        let target = &mut self.targets[id];
        let most = match attempt {
            Attempt::First if target.state != State::Held => WINDOW_START,
            _ => PROBE_MESSAGES,
        };
        let is_ready = target.room(attempt, now.at) > 0;
        let jobs = target.jobs(attempt);
        let largest = jobs.iter().map(|job| job.message.payload.len()).max();
        let per_page = share.bytes / largest.unwrap_or(0).max(1);
        // A message above a page stays only for a call that can begin now.
        let least = usize::from(per_page > 0 || is_ready);
        let fitting = share.rows.min(per_page) / targets;
        let (keep, count) = (fitting.clamp(least, most), jobs.len());
        let fate =
            |index: usize, _: &Job| match index < keep.div_ceil(2) || count - index <= keep / 2 {
                true => Fate::Record,
                false => Fate::Defer(hold_time(waited)),
            };
        self.sweep(id, attempt, (earlier, HashSet::new()), fate, now);
    }

    /// Gives records to the jobs of a call in progress. Returns their keys.
    fn record_call(&mut self, id: TargetId, attempt: Attempt, now: Now) -> HashSet<KeyRef> {
        let mut keys = HashSet::new();
        let serial = self.targets[id].lane(attempt).call;
        if let Some((serial, mut call)) = serial.and_then(|serial| self.calls.remove_entry(&serial))
        {
            for (message, ticket) in call.batch.messages.iter().zip(&mut call.tickets) {
                if ticket.target == id {
                    let follows = ticket.key(message).is_some_and(|key| !keys.insert(key));
                    self.record(message, ticket, follows, now);
                }
            }
            self.calls.insert(serial, call);
        }
        keys
    }

    /// Applies `fate` to each queued job, and parks those that follow one that has left.
    ///
    /// `earlier` keys have a job before the queue, and `stopped` keys a message in the store.
    pub(super) fn sweep(
        &mut self,
        id: TargetId,
        attempt: Attempt,
        (mut earlier, mut stopped): (HashSet<KeyRef>, HashSet<KeyRef>),
        fate: impl Fn(usize, &Job) -> Fate,
        now: Now,
    ) {
        let jobs = std::mem::take(self.targets[id].jobs(attempt));
        for (index, mut job) in jobs.into_iter().enumerate() {
            let (fate, key) = (fate(index, &job), job.ticket.key(&job.message));
            let follower = key
                .as_ref()
                .filter(|_| job.ticket.stage.hold() != Hold::Blocker);
            let follows = follower.is_some_and(|key| earlier.contains(key));
            let parks = |key: &&KeyRef| {
                stopped.contains(*key) || (follows && matches!(fate, Fate::Defer(_)))
            };
            if let Some(key) = follower.filter(parks) {
                self.park(&job.message, job.ticket, key);
            } else if let Fate::Defer(wait) = fate {
                let target = &mut self.targets[id];
                let wait = match target.evidence.get(job.message.seq) {
                    Some(suspect) if !wait.is_zero() => suspect.wait(now.at),
                    _ => {
                        let reading = job.message.payload.len() as f64 / DEFER_BYTES_RATE;
                        let spacing = DEFER_SPACING.max(Duration::from_secs_f64(reading));
                        let until = (target.deferred_until + spacing).max(now.at + wait);
                        target.deferred_until = until;
                        until - now.at
                    }
                };
                let due = now.wall + wait;
                self.defer(&job.message, job.ticket, due);
            } else {
                if fate == Fate::Record {
                    self.record(&job.message, &mut job.ticket, follows, now);
                }
                earlier.extend(key);
                self.targets[id].jobs(attempt).push_back(job);
                continue;
            }
            stopped.extend(key);
        }
        self.targets
            .changed
            .extend((!stopped.is_empty()).then_some(id));
    }

    /// Leaves the queued jobs with these seqs in the store for a moment, so that a request can
    /// change their records.
    pub(super) fn evict(&mut self, id: TargetId, seqs: &HashSet<Seq>, now: Now) {
        let fate = |_, job: &Job| match seqs.contains(&job.message.seq) {
            true => Fate::Defer(HELD_RETRY_STEP),
            false => Fate::Stay,
        };
        for attempt in [Attempt::First, Attempt::Retry] {
            let earlier = self.record_call(id, attempt, now);
            self.sweep(id, attempt, (earlier, HashSet::new()), fate, now);
        }
        self.targets.changed.insert(id);
    }

    /// Gives a record to every job of the target that is not in a unit after `last`.
    pub(super) fn set_aside(&mut self, id: TargetId, last: UnitId, now: Now) {
        let fate = |_, job: &Job| match job.ticket.stage.unit() <= last {
            true => Fate::Defer(Duration::ZERO),
            false => Fate::Stay,
        };
        for attempt in [Attempt::First, Attempt::Retry] {
            let earlier = self.record_call(id, attempt, now);
            self.sweep(id, attempt, (earlier, HashSet::new()), fate, now);
        }
    }

    /// Ends the session's work, so that nothing that was sent is sent again. Calls in progress
    /// continue in the next session.
    pub fn wind_up(&mut self, drops_duplicates: bool, now: Now) {
        if !drops_duplicates || !self.calls.is_empty() {
            let tickets = self.calls.values().flat_map(|call| &call.tickets);
            let last = tickets
                .map(|ticket| ticket.stage.unit())
                .fold(self.ledger.begun, UnitId::max);
            for id in self.targets.all() {
                self.set_aside(id, last, now);
            }
        }
        self.ledger.close();
        self.ledger.drop_open();
        for id in self.targets.all() {
            self.targets[id].first.jobs.clear();
            self.targets[id].retry.jobs.clear();
        }
        self.pending = Default::default();
        self.phase = Phase::WoundUp;
    }
}
