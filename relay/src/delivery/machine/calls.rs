//! From queued jobs to calls of the broker.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Attempt, Batch, Pending, Response};
use tokio::time::Instant;

use super::pipeline::Flight;
use super::{Delivery, Now};
use crate::delivery::job::{Job, Ticket, has_expired};
use crate::delivery::status::Trouble;
use crate::delivery::target::{Ready, State, TargetId};
use crate::delivery::window::Window;
use crate::limits;

/// The connection that all targets share.
pub(super) struct Link {
    pub window: Window,
    pub down: Option<Trouble>,
    /// The broker's check has failed too.
    pub is_unreachable: bool,
    /// The last call that returned was pipelined, quick, and sent all its messages.
    pub is_quick: bool,
    pub failures: u32,
    pub retry_at: Instant,
}

impl Link {
    pub fn recover(&mut self) {
        (self.down, self.is_unreachable, self.failures) = (None, false, 0);
    }
}

/// A call in progress.
pub(super) struct Call {
    pub batch: Arc<Batch>,
    pub tickets: Vec<Ticket>,
    pub attempt: Attempt,
    pub began: Instant,
    pub bytes: usize,
    pub targets: Vec<TargetId>,
    /// Set if other calls to its targets may overlap it.
    pub flight: Option<Flight>,
}

/// A call for the driver to make.
pub(in crate::delivery) struct Publish {
    /// Its number, which [`Returned`] repeats.
    pub call: u64,
    pub batch: Arc<Batch>,
    pub attempt: Attempt,
    pub deadline: Duration,
    /// A timeout concerns only the call's target.
    pub is_divided: bool,
}

/// A call that has ended. It has one outcome for each message.
pub(in crate::delivery) struct Returned {
    pub call: u64,
    pub response: Response,
    pub timed_out: bool,
    /// The broker's check passed after the connection had ended.
    pub is_reachable: bool,
}

/// Returns each target of `tickets` once.
pub(super) fn targets_of(tickets: &[Ticket]) -> Vec<TargetId> {
    let runs = tickets.chunk_by(|a, b| a.target == b.target);
    let mut targets: Vec<_> = runs.map(|run| run[0].target).collect();
    targets.sort_unstable();
    targets.dedup();
    targets
}

impl Delivery {
    /// Begins a call. The driver repeats this until it returns `None`.
    pub fn next_call(&mut self, now: Now) -> Option<Publish> {
        let publish = self.call_free_partitions(now);
        let publish = publish.or_else(|| self.call_ready_targets(now));
        if publish.is_none() {
            // Jobs may have expired, or been given records.
            self.ledger.close();
        }
        publish
    }

    /// Drops the calls in progress, whose results the driver will not pass on.
    pub fn abandon_calls(&mut self) {
        self.calls.clear();
        for id in self.targets.all() {
            let target = &mut self.targets[id];
            (target.first.call, target.retry.call) = (None, None);
        }
    }

    fn call_ready_targets(&mut self, now: Now) -> Option<Publish> {
        let is_independent = self.targets.naming.is_independent();
        let is_down = self.link.down.is_some();
        if self.is_halted()
            || (!is_independent && !self.calls.is_empty())
            || self.next_probe().is_some_and(|at| now.at < at)
        {
            return None;
        }
        loop {
            let Ready { healthy, troubled } = &mut self.targets.ready;
            let ids: Vec<_> = match self.calls.len() {
                _ if !is_independent => healthy.drain(..).chain(troubled.drain(..)).collect(),
                limits::CALLS_MAX.. => return None,
                calls
                    if calls < limits::CALLS_MAX / 2
                        && !troubled.is_empty()
                        && (healthy.is_empty() || !is_down) =>
                {
                    troubled.pop_front().into_iter().collect()
                }
                _ => healthy.pop_front().into_iter().collect(),
            };
            let first = *ids.first()?;
            for id in &ids {
                self.targets[*id].is_listed = false;
                self.targets.changed.insert(*id);
            }
            let lanes: &[Attempt] = match self.targets[first].room(Attempt::First, now.at) {
                _ if !is_independent => &[Attempt::First, Attempt::Retry],
                0 => &[Attempt::Retry],
                _ => &[Attempt::First],
            };
            let call = self.begin(&ids, lanes, now);
            while let Some(id) = self.targets.next_to_review(now.at) {
                self.review(id, now);
            }
            if call.is_some() {
                return call;
            }
        }
    }

    /// Returns when a broker that is down is called next. A silent call delays that only briefly.
    pub(super) fn next_probe(&self) -> Option<Instant> {
        self.link.down.as_ref()?;
        let newest = self.calls.values().next_back();
        let overdue = newest.map(|call| call.began + limits::PUBLISH_PATIENCE);
        overdue.max(Some(self.link.retry_at))
    }

    pub(super) fn window(&mut self, id: TargetId) -> &mut Window {
        match self.is_divided() {
            true => &mut self.targets[id].window,
            false => &mut self.link.window,
        }
    }

    /// Makes a call of the oldest jobs that the targets' backoffs and the window allow.
    fn begin(&mut self, ids: &[TargetId], lanes: &[Attempt], now: Now) -> Option<Publish> {
        let mut limit = self.window(ids[0]).limit;
        let (mut heads, mut count) = (BinaryHeap::new(), 0_usize);
        for &id in ids {
            for (index, &attempt) in lanes.iter().enumerate() {
                let room = self.targets[id].room(attempt, now.at);
                if (self.targets[id].state, attempt) == (State::Failing, Attempt::First) && room > 0
                {
                    self.targets[id].promote_newest();
                }
                if let Some(job) = self.targets[id].jobs(attempt).front().filter(|_| room > 0) {
                    heads.push((Reverse(job.ticket.serial), id, index, room));
                    count += room;
                }
            }
        }
        let mut messages = Vec::with_capacity(count.min(limit.rows));
        let (mut tickets, mut bytes) = (Vec::<Ticket>::with_capacity(messages.capacity()), 0);
        'call: while let Some((_, id, index, room)) = heads.pop() {
            let attempt = lanes[index];
            for left in (1..=room).rev() {
                let jobs = self.targets[id].jobs(attempt);
                let Some(Job { ticket, .. }) = jobs.front() else {
                    break;
                };
                if left < room && heads.peek().is_some_and(|next| next.0.0 < ticket.serial) {
                    heads.push((Reverse(ticket.serial), id, index, left));
                    break;
                }
                let most = ticket
                    .call_size_max
                    .map_or(limit.rows, |most| limit.rows.min(most as usize));
                if messages.len() >= most || bytes >= limit.bytes {
                    break 'call;
                }
                let Some(Job { message, ticket }) = jobs.pop_front() else {
                    break;
                };
                if has_expired(&message, now.wall) {
                    self.expire(&message, ticket);
                    continue;
                }
                (limit.rows, bytes) = (most, bytes + message.payload.len());
                messages.push(message);
                tickets.push(ticket);
            }
        }
        self.start(messages, tickets, lanes[0], None, now)
    }

    /// Makes a call of jobs that have left their queues, if there are any.
    pub(super) fn start(
        &mut self,
        messages: Vec<Pending>,
        tickets: Vec<Ticket>,
        attempt: Attempt,
        flight: Option<Flight>,
        now: Now,
    ) -> Option<Publish> {
        let bytes = messages.iter().map(|message| message.payload.len()).sum();
        let targets = targets_of(&tickets);
        let (first, timeout) = (*targets.first()?, self.options.publish_timeout);
        self.serial += 1;
        for id in &targets {
            self.targets[*id].lane_mut(attempt).call = Some(self.serial);
        }
        let call = Call {
            batch: Arc::new(Batch {
                fence: self.fence.clone(),
                messages,
                ordered: self.is_ordered(),
                patience: limits::PUBLISH_PATIENCE,
                last_seq: Some(self.last_seq.max(self.read_through)),
            }),
            tickets,
            attempt,
            began: now.at,
            bytes,
            targets,
            flight,
        };
        let publish = Publish {
            call: self.serial,
            batch: call.batch.clone(),
            attempt: call.attempt,
            deadline: self
                .window(first)
                .deadline(timeout, bytes + call.ahead().bytes),
            is_divided: self.is_divided(),
        };
        self.calls.insert(self.serial, call);
        Some(publish)
    }
}
