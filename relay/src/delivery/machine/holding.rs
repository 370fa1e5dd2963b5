//! Held messages, which fail without evidence: which of them are alerted, and when.
//!
//! A significant [`Streak`] is an outage if it is at the target where the last message passed, and
//! does not look like a few bad messages. Otherwise its messages are *stuck*, and alert by id.
//!
//! An outage is alerted after 5 s. One bad message is alerted after about 30 s, or sooner if its
//! attempts would have run out, but never before 5 s. Occasional errors at a target where other
//! messages pass fire no alert.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Pending, Seq};
use tokio::time::Instant;

use super::{Delivery, Now};
use crate::delivery::job::{Hold, Ticket};
use crate::delivery::status::BrokerCondition;
use crate::delivery::streak::{NAMED_MAX, Rejected, Streak, exhaustion};
use crate::delivery::target::TargetId;
use crate::limits::TARGET_GRACE;

/// This many messages that fail for an unknown cause, and none that passes, are an outage.
const OUTAGE_MESSAGES: usize = 3;

/// Stuck messages of one topic, and topics with any. Each further one is a notification.
const STUCK_MAX: usize = 20;

/// The longest wait for [`Delivery::has_used_evidence`]. It usually takes a second.
const EVIDENCE_WAIT_MAX: Duration = Duration::from_secs(10);

/// What is known about the held messages of a destination.
#[derive(Default)]
pub(super) struct Held {
    seqs: BTreeSet<Seq>,
    last_error: Option<Arc<str>>,
    /// In the order in which they became stuck.
    stuck: Arc<[Rejected]>,
    /// The target that shows an outage, and its first messages.
    outage: Option<(TargetId, Arc<[Rejected]>)>,
    /// Targets that failed during an outage that has ended, and were not called since.
    unproven: BTreeSet<TargetId>,
    /// The last target at which a message passed, and when.
    last_pass: Option<(Arc<str>, Instant)>,
    /// The messages that [`Delivery::has_used_evidence`] waits for, and until when.
    awaited: Option<(Vec<Seq>, Instant)>,
}

impl Held {
    pub fn is_empty(&self) -> bool {
        self.seqs.is_empty()
    }

    pub fn last_error(&self) -> &str {
        self.last_error.as_deref().unwrap_or_default()
    }

    /// Returns whether `seq` was the last stuck message of its topic.
    fn remove(&mut self, seq: Seq) -> bool {
        let stuck = self
            .seqs
            .remove(&seq)
            .then(|| self.stuck.iter().find(|s| s.seq == seq));
        let Some(topic) = stuck.flatten().map(|stuck| stuck.topic.clone()) else {
            return false;
        };
        let others = self.stuck.iter().filter(|stuck| stuck.seq != seq);
        self.stuck = others.cloned().collect();
        self.stuck_in(&topic) == 0
    }

    pub fn clear(&mut self) {
        *self = Self {
            last_pass: self.last_pass.take(),
            ..Self::default()
        };
    }

    fn is_stuck(&self, seq: Seq) -> bool {
        self.stuck.iter().any(|stuck| stuck.seq == seq)
    }

    fn stuck_in(&self, topic: &str) -> usize {
        self.stuck.iter().filter(|s| *s.topic == *topic).count()
    }

    fn stick(&mut self, rejected: &Rejected, is_declared: bool) {
        let has_room = match self.stuck_in(&rejected.topic) {
            0 => BTreeSet::from_iter(self.stuck.iter().map(|s| &s.topic)).len() < STUCK_MAX,
            // These wait for one cause, so further IDs would add nothing.
            count if is_declared || self.seqs.len() > STUCK_MAX => count < NAMED_MAX,
            count => count < STUCK_MAX,
        };
        if has_room && !self.is_stuck(rejected.seq) {
            self.stuck = self.stuck.iter().chain([rejected]).cloned().collect();
        }
    }
}

impl Delivery {
    /// Returns how long earlier relays may have held the message. No record says when they began.
    pub(super) fn held_before(&self, message: &Pending, ticket: Ticket, now: Now) -> Duration {
        let had_record = ticket.stage.is_tracked() && ticket.stage.hold() != Hold::Parked;
        let due = message
            .deliver_after
            .map_or(message.created_at, |at| at.max(message.created_at));
        match had_record && message.seq <= self.first_cursor {
            true => outbox_core::age(due, now.wall),
            false => Duration::ZERO,
        }
    }

    /// Records a failure without evidence. `since` is the message's first failure.
    pub(super) fn hold(
        &mut self,
        (message, ticket): (&Pending, Ticket),
        error: &Arc<str>,
        (since, is_declared): (Instant, bool),
        now: Now,
    ) {
        let rejected = Rejected {
            seq: message.seq,
            id: message.id,
            topic: message.topic.clone(),
            error: error.clone(),
        };
        self.held.seqs.insert(message.seq);
        self.held.last_error = Some(rejected.cause().into());
        self.held.unproven.remove(&ticket.target);
        let limit = exhaustion(&self.destination.retry).max(self.options.alerts.outage_after);
        let is_outage = self.held.outage.is_some()
            || (self.link.down.is_some() && self.held.seqs.len() >= OUTAGE_MESSAGES);
        // The margin lets an outage alert first.
        if now.at - since >= limit.saturating_add(TARGET_GRACE * 2) && !is_outage {
            self.held.stick(&rejected, is_declared);
        }
        let (last, name) = (
            self.held.last_pass.as_ref(),
            self.targets.name(ticket.target),
        );
        let passed_at = last.filter(|(last, _)| last == name).map(|(_, at)| *at);
        // Another message has passed since its first failure, so it shows no outage of the target.
        let is_passed_over = passed_at.is_some_and(|at| since < at);
        let is_known = self.held.is_stuck(message.seq) && (!is_declared || is_passed_over);
        if (self.link.down.is_some() && !is_declared) || is_known {
            return;
        }
        let is_old = passed_at.is_none() && self.held_before(message, ticket, now) >= limit;
        let streak = &mut self.targets[ticket.target].streak;
        let streak = streak.get_or_insert_with(|| Streak::new(now.at));
        streak
            .first_messages
            .retain(|first| self.held.seqs.contains(&first.seq));
        streak.is_old |= is_old;
        streak.has_new_message |= !is_passed_over;
        streak.add(rejected, is_declared);
    }

    /// Records that a message is no longer held.
    pub(super) fn end_hold(&mut self, seq: Seq) {
        if self.held.remove(seq) {
            // An alert names only a few messages. Other targets of the topic must get their place
            // before it resolves.
            let all = self.targets.all();
            self.targets.changed.extend(all);
        }
    }

    /// Records that a message has passed at the target.
    pub(super) fn passed(&mut self, id: TargetId, now: Now) {
        self.held.last_pass = Some((self.targets.name(id).clone(), now.at));
        self.end_streak(id);
        if self.held.outage.take().is_some() {
            let all = self.targets.all().into_iter();
            self.held.unproven = all
                .filter(|id| self.targets[*id].streak.is_some())
                .collect();
        }
    }

    /// Records that the shared connection works, which shows nothing about unavailable targets.
    ///
    /// If its outage has alerted, that alert covers them until they are called again. Otherwise
    /// their own streaks are judged.
    pub(super) fn link_recovered(&mut self, now: Now) {
        if let Some(down) = &self.link.down {
            // The margin is for the driver, which does not report at every instant.
            let lasted = (now.at - down.since).saturating_sub(TARGET_GRACE);
            let has_alerted = lasted > self.options.alerts.outage_after;
            for id in self.targets.all() {
                let streak = self.targets[id].streak.as_ref();
                if streak.is_some_and(|streak| streak.is_declared) {
                    self.held.unproven.extend(has_alerted.then_some(id));
                    self.targets.changed.insert(id);
                }
            }
        }
        self.link.recover();
    }

    /// Returns whether the held messages that had evidence against them at the first call have
    /// since passed or used an attempt.
    ///
    /// Until then the evidence is only in memory. A relay that ends when it has caught up must wait
    /// for this, or each of its runs would hold a bad message again.
    pub fn has_used_evidence(&mut self, now: Now) -> bool {
        let (awaited, until) = self.held.awaited.get_or_insert_with(|| {
            let targets = self.targets.all().into_iter();
            let seqs = targets.flat_map(|id| self.targets[id].evidence.passed_over());
            (seqs.collect(), now.at + EVIDENCE_WAIT_MAX)
        });
        while awaited
            .pop_if(|seq| !self.held.seqs.contains(seq))
            .is_some()
        {}
        awaited.is_empty() || now.at >= *until
    }

    fn end_streak(&mut self, id: TargetId) {
        self.targets[id].streak = None;
        self.held.unproven.remove(&id);
    }

    /// Judges the target's streak. Returns when it must be judged again.
    pub(super) fn judge_streak(&mut self, id: TargetId, now: Now) -> Option<Instant> {
        if self.targets[id].evidence.is_empty() || self.held.is_empty() {
            self.end_streak(id);
            self.held.outage.take_if(|(target, _)| *target == id);
        }
        let streak = self.targets[id].streak.as_ref()?;
        let at =
            streak.significant_at(self.options.alerts.outage_after, &self.destination.retry)?;
        // A connection that fails again and again must not keep hiding an unavailable target.
        let down = self.link.down.as_ref();
        let is_hidden = down.is_some_and(|down| down.since <= at || !streak.is_declared);
        let is_known = self.held.outage.is_some() || is_hidden;
        if at > now.at || is_known || self.held.unproven.contains(&id) {
            return Some(at);
        }
        let messages = streak.first_messages.iter();
        let messages = messages.filter(|message| self.held.seqs.contains(&message.seq));
        let (messages, is_declared) = (Vec::from_iter(messages.cloned()), streak.is_declared);
        let count = messages.len() + self.held.stuck_in(&messages.first()?.topic);
        let is_broad = streak.has_new_message && (is_declared || count >= OUTAGE_MESSAGES);
        let last = self
            .held
            .last_pass
            .as_ref()
            .map(|(name, _)| self.targets.find(name));
        match last {
            None if is_broad => self.held.outage = Some((id, messages.into())),
            Some(Some(last)) if is_broad && last == id => {
                self.held.outage = Some((id, messages.into()));
            }
            // The target that worked last fails too, so this may be the start of an outage.
            Some(Some(last))
                if last != id
                    && self.targets[last].streak.is_some()
                    && now.at < at + TARGET_GRACE =>
            {
                return Some(at + TARGET_GRACE);
            }
            _ => {
                messages
                    .iter()
                    .for_each(|message| self.held.stick(message, is_declared));
                // Other messages must fail for long enough themselves.
                self.targets[id]
                    .streak
                    .take_if(|_| !(is_declared && is_broad));
            }
        }
        None
    }

    pub fn condition(&self) -> BrokerCondition {
        let down = self.link.down.clone();
        if self.held.is_empty() {
            return BrokerCondition {
                down,
                ..BrokerCondition::default()
            };
        }
        BrokerCondition {
            down,
            held: self.held.last_error.clone(),
            rejected: self.held.outage.as_ref().map(|(_, first)| first.clone()),
            is_recovering: !self.held.unproven.is_empty(),
            stuck: self.held.stuck.clone(),
            max_hold: self.max_hold,
        }
    }
}
