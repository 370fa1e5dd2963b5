//! Calls that overlap at pipelined targets.
//!
//! They share one window and no partition, so a key has messages in one call at most. They begin
//! only while nothing fails. Retries and probes wait for them, and then get a serial call.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use outbox_core::{Attempt, Pending};

use super::calls::{Call, Publish, Returned};
use super::{Delivery, Load, Now, Phase};
use crate::delivery::job::{Partitions, Ticket, has_expired};
use crate::delivery::ledger::UnitId;
use crate::delivery::target::{Ready, TargetId};
use crate::limits::{PIPELINED_CALLS_MAX, PUBLISH_PATIENCE};

/// Every second partition.
const EVEN: Partitions = Partitions::MAX / 3;

/// What a pipelined call has in addition.
pub(super) struct Flight {
    partitions: Partitions,
    /// What was in other calls when it began.
    ahead: Load,
    /// Its place in the order of results, and its result, while that waits for the other calls.
    pub kept: Option<(u64, Returned)>,
}

impl Call {
    /// Returns what shared the window and the link with it.
    pub fn ahead(&self) -> Load {
        self.flight
            .as_ref()
            .map_or(Load::default(), |flight| flight.ahead)
    }
}

/// The first queued jobs, oldest first: each one's target, and whether the call takes it.
type Choice = Vec<(TargetId, bool)>;

impl Delivery {
    /// Begins a call with the oldest jobs whose partitions are in no other call.
    pub(super) fn call_free_partitions(&mut self, now: Now) -> Option<Publish> {
        if !self.is_pipelined() || self.link.down.is_some() {
            return None;
        }
        let (ahead, busy) = self.in_flight(now)?;
        let ids = self.calm_targets(now)?;
        let choice = self.choose(&ids, ahead, busy, now)?;
        let (messages, tickets) = self.take(choice);
        let flight = Flight {
            partitions: tickets.iter().fold(0, |all, ticket| all | ticket.partition),
            ahead,
            kept: None,
        };
        let publish = self.start(messages, tickets, Attempt::First, Some(flight), now);
        self.targets.ready = Ready::default();
        for id in ids {
            self.targets[id].is_listed = false;
            self.targets.changed.insert(id);
        }
        while let Some(id) = self.targets.next_to_review(now.at) {
            self.review(id, now);
        }
        publish
    }

    /// Returns the load and the partitions of the calls in progress, if another may begin.
    fn in_flight(&self, now: Now) -> Option<(Load, Partitions)> {
        let (mut load, mut partitions) = (Load::default(), 0);
        for call in self.calls.values() {
            let is_timely = now.at - call.began < PUBLISH_PATIENCE;
            let flight = call.flight.as_ref();
            partitions |= flight
                .filter(|flight| is_timely && flight.kept.is_none())?
                .partitions;
            load.rows += call.tickets.len();
            load.bytes += call.bytes;
        }
        (self.calls.len() < PIPELINED_CALLS_MAX).then_some((load, partitions))
    }

    /// Returns the targets that are ready or have a call, if all of them are calm.
    fn calm_targets(&self, now: Now) -> Option<Vec<TargetId>> {
        let Ready { healthy, troubled } = &self.targets.ready;
        let calling = self.calls.values().flat_map(|call| &call.targets);
        let mut ids: Vec<_> = calling.chain(healthy).chain(troubled).copied().collect();
        ids.sort_unstable();
        ids.dedup();
        ids.iter()
            .all(|id| self.targets[*id].is_calm(now.at))
            .then_some(ids)
    }

    /// Returns the last unit whose jobs may be sent. A session that ends completes the pages that
    /// it has begun, because the rest of them would need delivery records.
    fn last_unit(&self) -> Option<UnitId> {
        match self.phase {
            Phase::Running => Some(UnitId::MAX),
            Phase::Halted if self.link.is_quick => Some(self.ledger.begun),
            _ => None,
        }
    }

    /// Chooses among one window of queued jobs, so that no partition gets further ahead than that.
    /// Returns `None` if no job may go, or one needs a serial call.
    fn choose(
        &self,
        ids: &[TargetId],
        mut load: Load,
        mut busy: Partitions,
        now: Now,
    ) -> Option<Choice> {
        let (limit, last_unit) = (self.link.window.limit, self.last_unit()?);
        let has_room = |load: Load| load.rows < limit.rows && load.bytes < limit.bytes;
        let queue = |id: TargetId| &self.targets[id].first.jobs;
        let head = |id, at: usize| Some((Reverse(queue(id).get(at)?.ticket.serial), id, at));
        let is_backlog = ids.iter().map(|id| queue(*id).len()).sum::<usize>() > limit.rows / 2;
        let mut heads: BinaryHeap<_> = ids.iter().filter_map(|id| head(*id, 0)).collect();
        let (mut choice, mut seen) = (Choice::new(), Load::default());
        while let Some((_, id, at)) = heads.pop().filter(|_| has_room(load) && has_room(seen)) {
            let (message, ticket) = (&queue(id)[at].message, &queue(id)[at].ticket);
            if ticket.call_size_max.is_some() || has_expired(message, now.wall) {
                return None;
            }
            let goes = ticket.partition & busy == 0 && ticket.stage.unit() <= last_unit;
            busy |= match (goes, is_backlog) {
                (false, _) => ticket.partition,
                (true, false) => 0,
                // A backlog is sent in two halves: one is encoded while the other is in flight.
                (true, true) if ticket.partition & EVEN == 0 => EVEN,
                (true, true) => !EVEN,
            };
            if goes {
                load.add(message);
            }
            seen.add(message);
            choice.push((id, goes));
            heads.extend(head(id, at + 1));
        }
        choice.truncate(choice.iter().rposition(|(_, goes)| *goes)? + 1);
        Some(choice)
    }

    /// Takes the chosen jobs from their queues. The others keep their order.
    fn take(&mut self, choice: Choice) -> (Vec<Pending>, Vec<Ticket>) {
        let count = choice.iter().filter(|(_, goes)| *goes).count();
        let mut taken = (Vec::with_capacity(count), Vec::with_capacity(count));
        let mut passed = Vec::with_capacity(choice.len() - count);
        for (id, goes) in choice {
            let job = self.targets[id].first.jobs.pop_front();
            match goes {
                true => taken.extend(job.map(|job| (job.message, job.ticket))),
                false => passed.extend(job),
            }
        }
        for job in passed.into_iter().rev() {
            self.targets[job.ticket.target].first.jobs.push_front(job);
        }
        taken
    }
}
