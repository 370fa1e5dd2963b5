//! What operators ask for. A large request is applied in parts, between other reads.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use outbox_core::{DeliveryState, Exception, KeyRef, Request, RequestAction, Requested};

use super::{Delivery, Now};
use crate::delivery::ledger::NO_UNIT;
use crate::delivery::target::{State, TargetId};
use crate::limits::HELD_RETRY_MAX;

impl Delivery {
    pub(super) fn requested(&mut self, requests: Vec<Request>, now: Now) {
        self.requests_at = (!requests.is_empty()).then_some(now.at);
        let mut touched = HashSet::new();
        for request in requests {
            // A record that an earlier request or a job is about to change must be read again.
            if request.messages.iter().any(|m| touched.contains(&m.seq)) {
                return;
            }
            if request
                .messages
                .iter()
                .any(|m| self.tracked.contains(&m.seq))
            {
                self.make_way(&request, now);
                self.requests_at = Some(now.at + self.options.outage_backoff.initial);
                return;
            }
            touched.extend(request.messages.iter().map(|m| m.seq));
            let pause = pause_after(&request);
            self.apply(request, now);
            if !pause.is_zero() {
                self.requests_at = Some(now.at + pause);
                return;
            }
        }
    }

    /// Returns the targets of `messages`, as far as anything is known about them.
    fn targets_of<'a>(&self, messages: impl Iterator<Item = &'a Requested>) -> BTreeSet<TargetId> {
        let names = messages.map(|m| self.targets.naming.of(&m.topic, m.key.as_deref()));
        names.filter_map(|name| self.targets.find(&name)).collect()
    }

    /// Takes the request's messages out of the queues of targets that may not be called for long.
    fn make_way(&mut self, request: &Request, now: Now) {
        let is_job = |message: &&Requested| self.tracked.contains(&message.seq);
        let jobs = || request.messages.iter().filter(is_job);
        let seqs: HashSet<_> = jobs().map(|message| message.seq).collect();
        for id in self.targets_of(jobs()) {
            if self.targets[id].state != State::Working || self.targets[id].failures > 0 {
                self.evict(id, &seqs, now);
            }
        }
    }

    /// Ends the backoff of the targets of retrying messages. An empty request is for all targets.
    fn hurry(&mut self, request: &Request, now: Now) {
        let targets = match request.messages.is_empty() {
            true => self.targets.all(),
            false => self.targets_of(request.messages.iter().filter(|m| is_retrying(m))),
        };
        if request.messages.is_empty() || request.messages.iter().any(is_retrying) {
            self.link.retry_at = now.at;
        }
        for id in targets {
            self.targets[id].hurry(now.at);
            self.targets.changed.insert(id);
        }
    }

    /// Lets a resent message go first, and clears its error so that a new one can be seen.
    fn try_alone(&mut self, requested: &Requested, now: Now) {
        let rows = &mut self.ledger.changes(NO_UNIT).rows;
        if let Some(Some(row)) = rows.get_mut(&requested.seq) {
            (row.last_error, row.next_attempt) = (None, Some(now.wall - HELD_RETRY_MAX));
        }
        for id in self.targets_of([requested].into_iter()) {
            if let Some(suspect) = self.targets[id].evidence.get_mut(requested.seq) {
                suspect.error = outbox_core::WAITING_FOR_TARGET.into();
            }
        }
    }

    fn apply(&mut self, request: Request, now: Now) {
        if request.action == RequestAction::Resend {
            self.hurry(&request, now);
        }
        for requested in &request.messages {
            match request.action {
                RequestAction::Resend => {
                    self.resend(requested, request.id, now);
                    if request.messages.len() == 1 {
                        self.try_alone(requested, now);
                    }
                }
                RequestAction::Discard => self.discard(requested),
                RequestAction::Unblock => self.unblock(requested),
            }
        }
        tracing::info!(
            destination = %self.destination.name,
            request = request.id,
            action = request.action.as_str(),
            messages = request.messages.len(),
            "applied an operator request"
        );
        self.ledger.changes(NO_UNIT).requests.push(request.id);
    }

    fn resend(&mut self, requested: &Requested, request: i64, now: Now) {
        // The request's ID exceeds every earlier redelivery number. A sent message has no row that
        // could count them. Stores keep the number as a signed 32-bit integer.
        let raised = request.clamp(1, i64::from(i32::MAX)) as u32;
        let mut row = match &requested.exception {
            None if self.is_yet_to_be_sent(requested) => return,
            None => requested.sent_record(),
            Some(row) => row.clone(),
        };
        match row.state {
            DeliveryState::Parked | DeliveryState::ParkedFrom => return,
            DeliveryState::Retrying | DeliveryState::Scheduled => {}
            DeliveryState::Dead | DeliveryState::Expired | DeliveryState::Discarded => {
                row.redelivery = raised.max(row.redelivery.saturating_add(1));
            }
        }
        row.state = DeliveryState::Retrying;
        row.attempts = 0;
        row.next_attempt = Some(now.wall);
        self.ledger.changes(NO_UNIT).upsert(row);
    }

    fn discard(&mut self, requested: &Requested) {
        let Some(row) = &requested.exception else {
            return;
        };
        match (row.state, key_of(requested)) {
            (DeliveryState::ParkedFrom | DeliveryState::Discarded, _) => return,
            (DeliveryState::Parked, Some(key)) => self.keys.unpark(&key),
            (DeliveryState::Retrying | DeliveryState::Dead, Some(key)) if row.blocks_key => {
                self.keys.unblock(&key);
            }
            _ => {}
        }
        let target = self.targets.naming.of(&row.topic, row.key.as_deref());
        let target = self.targets.find(&target);
        self.forget(target, row.seq);
        // The row stays, or the message would count as sent.
        self.ledger.changes(NO_UNIT).upsert(Exception {
            state: DeliveryState::Discarded,
            next_attempt: None,
            blocks_key: false,
            ..row.clone()
        });
    }

    fn unblock(&mut self, requested: &Requested) {
        let Some(row) = &requested.exception else {
            return;
        };
        if !matches!(row.state, DeliveryState::Dead | DeliveryState::Retrying) || !row.blocks_key {
            return;
        }
        if let Some(key) = key_of(requested) {
            self.keys.unblock(&key);
        }
        self.ledger.changes(NO_UNIT).upsert(Exception {
            blocks_key: false,
            ..row.clone()
        });
    }

    /// Returns whether a message without a row will be sent anyway: it is unread, or a marker
    /// covers it.
    fn is_yet_to_be_sent(&self, requested: &Requested) -> bool {
        requested.seq > self.cursor
            || key_of(requested).is_some_and(|key| self.keys.covers(&key, requested.seq))
    }
}

/// Returns the pause before the next request, which keeps a resend within its rate.
fn pause_after(request: &Request) -> Duration {
    let Some(rate) = request.rate else {
        return Duration::ZERO;
    };
    Duration::from_secs_f64(request.messages.len() as f64 / f64::from(rate.max(1)))
}

fn is_retrying(requested: &Requested) -> bool {
    let row = requested.exception.as_ref();
    row.is_some_and(|row| row.state == DeliveryState::Retrying)
}

fn key_of(requested: &Requested) -> Option<KeyRef> {
    Some(KeyRef {
        topic: requested.topic.clone(),
        key: requested.key.clone()?,
    })
}
