//! From the outcomes of a call to the state of its messages, its targets and the connection.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Attempt, Class, Failure, KeyRef, Outcome, Pending, Response, Stopped};
use rand::RngExt;
use tokio::time::Instant;

use super::calls::{Call, Returned, targets_of};
use super::overflow::Fate;
use super::{Delivery, Notice, Now};
use crate::delivery::job::{Hold, Job, Ticket, partition_of};
use crate::delivery::status::Trouble;
use crate::delivery::target::{State, TargetId};
use crate::delivery::{Ended, cut};
use crate::limits;

/// What one call has shown about one target.
#[derive(Default)]
struct Tally {
    passed: bool,
    is_held: bool,
    /// Failures without evidence: all, and those of first attempts.
    unexplained: usize,
    unexplained_first: u32,
    /// Keys of messages that failed.
    stopped: HashSet<KeyRef>,
    untried: Vec<Job>,
}

impl Delivery {
    /// Applies the outcomes of a call.
    pub(super) fn published(&mut self, returned: Returned, now: Now) -> Result<(), Ended> {
        if let Some(returned) = self.keep_if_incomplete(returned, now)
            && let Some(call) = self.end_call(returned.call)
        {
            self.apply_outcomes(call, returned, false, now)?;
        }
        self.apply_kept_calls(now)
    }

    /// Takes a call from those in progress.
    pub(super) fn end_call(&mut self, serial: u64) -> Option<Call> {
        let call = self.calls.remove(&serial)?;
        for id in &call.targets {
            let newest = call.flight.as_ref().and_then(|_| {
                self.calls
                    .iter()
                    .rfind(|(_, other)| other.targets.binary_search(id).is_ok())
            });
            self.targets[*id].lane_mut(call.attempt).call = newest.map(|(serial, _)| *serial);
        }
        Some(call)
    }

    /// `is_joined`: the outcomes are those of several calls, so their order in time is unknown, and
    /// a pass is no evidence against another message.
    pub(super) fn apply_outcomes(
        &mut self,
        mut call: Call,
        mut returned: Returned,
        is_joined: bool,
        now: Now,
    ) -> Result<(), Ended> {
        let is_only_call = self.calls.is_empty();
        if let Some(naming) = returned.response.targets.take().filter(|_| is_only_call) {
            let naming = match naming.is_independent() {
                true => naming.serial(),
                false => naming,
            };
            self.targets.rename(naming, now.at);
            for (message, ticket) in call.batch.messages.iter().zip(&mut call.tickets) {
                ticket.target = self.targets.of(message, None, now.at);
            }
            call.targets = targets_of(&call.tickets);
        }
        for id in &call.targets {
            self.targets[*id].evidence.begin();
            self.targets.changed.insert(*id);
        }
        let (took, outcomes) = (now.at - call.began, &returned.response.answer.outcomes);
        let (ahead, is_quick) = (call.ahead(), self.link.is_quick);
        let window = self.window(call.targets[0]);
        window.record(outcomes, call.bytes + ahead.bytes, took, returned.timed_out);
        if is_quick {
            window.grow(outcomes.len() + ahead.rows);
        }
        let ended_connection = self.link_answered(&mut call, &mut returned, now)?;
        let response = returned.response;
        let with_outcomes = || {
            call.batch
                .messages
                .iter()
                .zip(&call.tickets)
                .zip(&response.answer.outcomes)
        };
        let see = |((message, ticket), outcome): ((&Pending, &Ticket), &Outcome)| {
            let counts = !is_joined || matches!(outcome, Outcome::Failed(_));
            counts && self.targets[ticket.target].evidence.see(message, outcome)
        };
        let are_first: Vec<bool> = with_outcomes().map(see).collect();
        let mut tallies: BTreeMap<_, _> = call
            .targets
            .iter()
            .map(|id| (*id, Tally::default()))
            .collect();
        let (mut duplicates, mut unexpected) = (0, Vec::new());
        for (((message, &ticket), outcome), is_first) in with_outcomes().zip(are_first) {
            let tally = tallies.entry(ticket.target).or_default();
            if *outcome != Outcome::Untried {
                self.ledger.begun = self.ledger.begun.max(ticket.stage.unit());
            }
            let follows =
                |key: KeyRef| ticket.stage.hold() != Hold::Blocker && tally.stopped.contains(&key);
            match outcome {
                Outcome::Sent { duplicate } => {
                    tally.passed = true;
                    duplicates += u64::from(*duplicate);
                    if *duplicate && !ticket.stage.is_tracked() && message.seq > self.unsure {
                        unexpected.push(message);
                    }
                    self.sent(message, ticket);
                }
                // The only target keeps reporting an outage, so the backlog waits at the cursor.
                Outcome::Failed(Failure {
                    class: Class::Outage,
                    ..
                }) if ticket.stage.is_pending()
                    && self.targets.naming.is_one()
                    && !self.held.is_empty()
                    && self.targets[ticket.target].failures as usize >= limits::PROBE_MESSAGES =>
                {
                    let message = message.clone();
                    tally.is_held = true;
                    tally.untried.push(Job { message, ticket });
                }
                // After a failure of its key it should not have been tried, and waits its turn.
                Outcome::Failed(failure) if !ticket.key(message).is_some_and(follows) => {
                    tally.stopped.extend(ticket.key(message));
                    tally.is_held |= failure.class == Class::Outage;
                    let is_explained =
                        self.failed(message, ticket, failure, &response, ended_connection, now);
                    tally.unexplained += usize::from(!is_explained);
                    tally.unexplained_first += u32::from(!is_explained && is_first);
                }
                _ => tally.untried.push(Job {
                    message: message.clone(),
                    ticket,
                }),
            }
        }
        self.meters.duplicates.increment(duplicates);
        if let Some(first) = unexpected.first() {
            let notice = Notice::UnexpectedDuplicates((*first).clone(), unexpected.len() as u64);
            self.notices.push(notice);
        }
        for (id, tally) in tallies {
            self.target_answered(id, tally, &call, response.retry_after, is_joined, now);
        }
        Ok(())
    }

    /// Updates the shared connection. Returns whether the call's only message has ended it.
    fn link_answered(
        &mut self,
        call: &mut Call,
        returned: &mut Returned,
        now: Now,
    ) -> Result<bool, Ended> {
        let (answer, retry_after) = (&mut returned.response.answer, returned.response.retry_after);
        let text = match &answer.stopped {
            // Neither shows that the connection works.
            None if returned.timed_out || call.batch.messages[0].unreadable.is_some() => {
                return Ok(false);
            }
            None => {
                self.link_recovered(now);
                return Ok(false);
            }
            Some(Stopped::Outage(text)) => cut(text),
            Some(Stopped::Fenced { newer }) => {
                tracing::warn!(
                    epoch = self.fence.epoch,
                    newer,
                    "fenced: a newer epoch has published"
                );
                return Err(Ended::Fenced);
            }
            Some(forked) => return Err(Ended::Forked(forked.clone())),
        };
        let seqs = call.batch.messages.iter().map(|message| message.seq);
        self.unsure = seqs.fold(self.unsure, i64::max);
        let is_sent = |outcome: &Outcome| matches!(outcome, Outcome::Sent { .. });
        let has_passed = answer.outcomes.iter().any(is_sent);
        let is_unexplained = returned.is_reachable && !returned.timed_out && retry_after.is_none();
        // An independent target that ends its connection backs off alone.
        let is_local = is_unexplained && self.is_divided();
        if has_passed || is_local {
            self.link_recovered(now);
        }
        if !is_local {
            let began = if has_passed { now.at } else { call.began };
            Trouble::renew(&mut self.link.down, began, text.as_str().into());
            // Calls that ran side by side have met the same failure.
            self.link.failures +=
                u32::from(call.began >= self.link.retry_at || self.link.failures == 0);
            self.link.is_unreachable = !returned.is_reachable;
            let since = self.link.down.as_ref().map(|down| down.since);
            self.link.retry_at = self.back_off(self.link.failures, since, retry_after, now);
        }
        if !is_unexplained {
            return Ok(false);
        }
        // A message may have ended the connection: smaller calls find it.
        if let (
            [
                Ticket {
                    call_size_max: Some(1),
                    ..
                },
            ],
            [Outcome::Untried],
        ) = (&call.tickets[..], &answer.outcomes[..])
        {
            let text = format!("the broker drops the connection when it gets this message: {text}");
            answer.outcomes[0] = Outcome::Failed(Failure {
                class: Class::Transient,
                text,
            });
            return Ok(true);
        }
        let call_size_max = Some((call.tickets.len() as u32).div_ceil(8));
        call.tickets
            .iter_mut()
            .for_each(|ticket| ticket.call_size_max = call_size_max);
        if call_size_max == Some(1) && self.isolated.len() < limits::SUSPECTS_MAX {
            let seqs = call.batch.messages.iter().map(|message| message.seq);
            self.isolated.extend(seqs);
        }
        Ok(false)
    }

    /// Returns when a target or the broker is called again.
    fn back_off(
        &mut self,
        failures: u32,
        since: Option<Instant>,
        asked: Option<Duration>,
        now: Now,
    ) -> Instant {
        let delay = match since.is_some_and(|since| now.at - since >= limits::GIVEN_UP_AFTER) {
            true => limits::HELD_RETRY_MAX,
            false => self.options.outage_backoff.delay(failures),
        };
        let delay = delay.mul_f64(self.rng.random_range(0.5..=1.0));
        now.at + delay.max(asked.unwrap_or_default().min(limits::GIVEN_UP_AFTER))
    }

    /// Records a failure. Returns whether there is evidence that it is the message's own.
    fn failed(
        &mut self,
        message: &Pending,
        ticket: Ticket,
        failure: &Failure,
        response: &Response,
        ended_connection: bool,
        now: Now,
    ) -> bool {
        let (error, seq): (Arc<str>, _) = (cut(&failure.text).into(), message.seq);
        let is_rejection = failure.class == Class::Transient;
        let max_hold = self.max_hold.filter(|_| is_rejection);
        let left = max_hold.map(|max| max.saturating_sub(self.held_before(message, ticket, now)));
        let mut hold_ends = left.and_then(|left| now.at.checked_add(left));
        let evidence = &mut self.targets[ticket.target].evidence;
        let is_explained = match failure.class {
            Class::Permanent => true,
            Class::Transient => evidence.convicts(message),
            Class::Outage => false,
        };
        let (mut since, mut wait) = (None, limits::HELD_RETRY_STEP);
        if let Some(suspect) = evidence.suspect(message, error.clone(), now.at) {
            suspect.is_rejected = is_rejection;
            hold_ends = suspect.hold_ends.or(hold_ends);
            suspect.hold_ends = hold_ends;
            (since, wait) = (Some(suspect.since), suspect.wait(now.at));
        } else if let Some(max_hold) = max_hold {
            // Nothing is remembered of it, so its age stands for the time that it was held.
            let age = outbox_core::age(message.created_at, now.wall);
            hold_ends = (age >= max_hold).then_some(now.at);
        }
        if is_explained {
            self.end_hold(seq);
        } else if let Some(since) = since {
            self.hold((message, ticket), &error, (since, !is_rejection), now);
        }
        if is_explained || (is_rejection && hold_ends.is_some_and(|at| at <= now.at)) {
            if ended_connection && is_explained {
                self.link_recovered(now);
            }
            let is_final = failure.class == Class::Permanent || response.invalid.contains(&seq);
            self.due_window.attempt_used();
            self.blame(message, ticket, error, is_final, now);
        } else {
            let asked = response
                .retry_after
                .unwrap_or_default()
                .min(limits::GIVEN_UP_AFTER);
            self.defer(message, ticket, now.wall + wait.max(asked));
        }
        is_explained
    }

    /// Updates a target's backoff, and puts back what was not tried.
    fn target_answered(
        &mut self,
        id: TargetId,
        mut tally: Tally,
        call: &Call,
        asked: Option<Duration>,
        is_joined: bool,
        now: Now,
    ) {
        let (took, asked) = (now.at - call.began, asked.filter(|_| tally.is_held));
        let is_held = asked.is_some() || (tally.is_held && !tally.passed);
        // A call that tried nothing must not be repeated at once.
        let is_empty = tally.untried.len() == call.tickets.len() && self.link.down.is_none();
        let fails = is_held || is_empty || (tally.unexplained > 0 && !tally.passed);
        let (failures, since) = (
            self.targets[id].failures + 1,
            self.targets[id].troubled_since,
        );
        let mut retry_at = now.at;
        if fails && !is_empty && failures == limits::FAILURES_LOGGED {
            tracing::warn!(
                destination = %self.destination.name,
                error = self.held.last_error(),
                "a target keeps failing; its messages wait and are retried"
            );
        }
        if fails {
            retry_at = self.back_off(failures, since, asked, now);
            let naming = &self.targets.naming;
            if asked.is_none() && !naming.is_independent() && !naming.is_one() && !is_joined {
                // Other targets have waited for this call, which may take a fifth of their time.
                // Of joined calls, another one may have been the slow one.
                retry_at = retry_at.max(now.at + (took * 4).min(limits::HELD_RETRY_MAX));
            }
        }
        if tally.passed {
            self.passed(id, now);
        }
        for job in &mut tally.untried {
            // The partitions may have changed during the call.
            job.ticket.partition = partition_of(&self.targets.naming, &job.message);
        }
        let is_divided = self.is_divided();
        let target = &mut self.targets[id];
        let is_small = call.tickets.len() - tally.untried.len() < limits::WINDOW_START;
        let is_slow = is_divided
            && (took >= limits::TARGET_GRACE || (took >= limits::PUBLISH_PATIENCE && is_small));
        // A pass in the other call must not end a wait that the target has asked for.
        let is_waiting = target.state == State::Held && now.at < target.first.resume_at;
        if is_held || is_empty {
            (target.state, target.failures) = (State::Held, failures);
            target.resume_at(retry_at.max(target.first.resume_at));
        } else if is_waiting {
        } else if fails {
            // Messages that use attempts follow the retry policy alone.
            (target.failures, target.retry.resume_at) = match target.evidence.has_hold_ended(now.at)
            {
                true => (0, now.at),
                false => (failures, retry_at),
            };
            if tally.unexplained_first > 0 || target.state == State::Held {
                let pause = tally.unexplained_first.min(limits::PROBE_MESSAGES as u32);
                target.state = State::Failing;
                target.first.resume_at = now.at + limits::PROBE_SPACING * pause;
            }
        } else if tally.passed || tally.untried.is_empty() {
            (target.state, target.failures) = (State::Working, 0);
            target.resume_at(now.at);
        }
        if target.state != State::Working || (is_slow && call.attempt == Attempt::First) {
            target.troubled_since.get_or_insert(call.began);
        } else if !is_divided || (!is_slow && target.first.call.is_none()) {
            target.troubled_since = None;
        }
        for job in tally.untried.into_iter().rev() {
            let is_retry = job.ticket.stage.is_tracked()
                && job.ticket.stage.hold() != Hold::Parked
                && (job.message.attempts > 0 || target.evidence.get(job.message.seq).is_some())
                && (call.attempt == Attempt::Retry || job.ticket.stage.is_pinned());
            match is_retry {
                true => target.queue_retry(now.at).push_front(job),
                false => target.first.jobs.push_front(job),
            }
        }
        if !tally.stopped.is_empty() {
            self.sweep(
                id,
                Attempt::First,
                (HashSet::new(), tally.stopped),
                |_, _| Fate::Stay,
                now,
            );
        }
        if asked.is_some_and(|asked| asked > self.options.outage_backoff.max) {
            // The records of this call wait that long, and an operator can hurry only stored ones.
            let units = call.tickets.iter().map(|ticket| ticket.stage.unit());
            if let Some(last) = units.max().filter(|_| self.targets.naming.is_one()) {
                self.set_aside(id, last, now);
            }
        }
    }
}
