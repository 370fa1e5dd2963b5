//! How a job enters memory, gets a record, and leaves.

use std::sync::Arc;

use chrono::{DateTime, DurationRound, TimeDelta, Utc};
use outbox_core::{DeliveryState, Exception, KeyRef, OnDead, Pending, Seq};

use super::{Delivery, Notice, Now};
use crate::delivery::job::{Hold, Stage, Ticket};
use crate::delivery::keys::Park;
use crate::delivery::ledger::row;
use crate::delivery::target::TargetId;

const DUE_STEP: TimeDelta = TimeDelta::milliseconds(100);

const MAY_BE_SENT: &str = "the previous relay may have sent it before it expired: that relay \
     stopped before recording the result";

impl Delivery {
    /// Counts a new job.
    pub(super) fn enter(&mut self, message: &Pending, stage: Stage) {
        self.jobs.add(message);
        if stage.is_pending() {
            self.ledger.hold_open(stage.unit());
            self.pending.add(message);
        }
        self.pinned += usize::from(stage.is_pinned());
        if stage.is_tracked() {
            self.tracked.insert(message.seq);
        }
    }

    /// Lets the cursor and the reading of records continue without a job that was in `stage`.
    fn release(&mut self, message: &Pending, stage: Stage) {
        if stage.is_pending() {
            self.ledger.accounted(stage.unit());
            self.pending.remove(message);
        }
        self.pinned -= usize::from(stage.is_pinned());
    }

    /// Takes the job out of memory. Afterwards it counts for its key as `hold`.
    pub(super) fn leave(&mut self, message: &Pending, ticket: Ticket, hold: Hold) {
        self.release(message, ticket.stage);
        self.jobs.remove(message);
        if ticket.stage.is_tracked() {
            self.ledger
                .changes(ticket.stage.unit())
                .released
                .seqs
                .push(message.seq);
        }
        if (ticket.stage.hold(), hold) == (Hold::Free, Hold::Free) {
            return;
        }
        let Some(key) = message.key_ref() else { return };
        // Blocked before it is unparked, or the key would be free in between.
        match (ticket.stage.hold(), hold) {
            (Hold::Free | Hold::Parked, Hold::Blocker) => self.keys.block(&key),
            (Hold::Blocker, Hold::Free) => self.keys.unblock(&key),
            _ => {}
        }
        if ticket.stage.hold() == Hold::Parked {
            if hold != Hold::Parked {
                self.keys.unpark(&key);
            }
            self.keys.unload(&key);
        }
    }

    /// Forgets the failures of a message that no longer waits.
    pub(super) fn forget(&mut self, target: Option<TargetId>, seq: Seq) {
        self.waiting.remove(&seq);
        self.isolated.remove(&seq);
        let suspect = target.and_then(|id| self.targets[id].evidence.forget(seq));
        if suspect.is_some() {
            self.end_hold(seq);
            self.targets.changed.extend(target);
        }
    }

    pub(super) fn sent(&mut self, message: &Pending, ticket: Ticket) {
        if ticket.stage.is_tracked() {
            self.ledger
                .changes(ticket.stage.unit())
                .rows
                .insert(message.seq, None);
        }
        self.forget(Some(ticket.target), message.seq);
        self.leave(message, ticket, Hold::Free);
    }

    pub(super) fn expire(&mut self, message: &Pending, ticket: Ticket) {
        self.meters.expired.increment(1);
        let mut expired = row(message, DeliveryState::Expired);
        let is_unsure = !ticket.stage.is_tracked() && message.seq <= self.unsure;
        expired.last_error = is_unsure.then(|| MAY_BE_SENT.to_owned());
        self.ledger.changes(ticket.stage.unit()).upsert(expired);
        self.forget(Some(ticket.target), message.seq);
        self.leave(message, ticket, Hold::Free);
    }

    /// Leaves the job in the store, after an earlier message of its key.
    pub(super) fn park(&mut self, message: &Pending, ticket: Ticket, key: &KeyRef) {
        let park = match ticket.stage.hold() {
            Hold::Parked if ticket.stage.is_pending() => Park::Row,
            Hold::Parked => Park::Absorbed,
            _ => {
                self.meters.parked.increment(1);
                self.keys.park(key, message.seq, message.late)
            }
        };
        let changes = self.ledger.changes(ticket.stage.unit());
        match park {
            Park::Row => changes.upsert(parked_row(message)),
            Park::NewMarker => drop(changes.markers.insert(key.clone(), Some(message.seq))),
            Park::Absorbed => {}
        }
        self.leave(message, ticket, ticket.stage.hold());
    }

    /// Leaves the job in the store until `due`, without using an attempt.
    pub(super) fn defer(&mut self, message: &Pending, ticket: Ticket, due: DateTime<Utc>) {
        // Records that are due together are read with one statement.
        let due = due.duration_round_up(DUE_STEP).unwrap_or(due);
        let row = self.waiting_row(message, ticket.target, ticket.stage, due);
        self.ledger.changes(ticket.stage.unit()).upsert(row);
        let hold = Hold::of_record(ticket.stage.is_ordered());
        self.leave(message, ticket, hold);
    }

    /// Gives the job a record and keeps it in memory. `follows`: so is an earlier one of its key.
    pub(super) fn record(
        &mut self,
        message: &Pending,
        ticket: &mut Ticket,
        follows: bool,
        now: Now,
    ) {
        let (stage, unit) = (ticket.stage, ticket.stage.unit());
        let hold = match stage {
            Stage::Recorded { .. } => return,
            Stage::Scanned { .. } | Stage::Loaded { .. } => stage.hold(),
            Stage::Paged { .. } => match ticket.key(message) {
                Some(key) if follows || self.keys.contains(&key) => {
                    self.keys.load_parked(&key, true);
                    Hold::Parked
                }
                Some(key) => {
                    self.keys.block(&key);
                    Hold::Blocker
                }
                None => Hold::Free,
            },
        };
        if hold != Hold::Parked {
            let row = self.waiting_row(message, ticket.target, stage, Self::lease(now));
            self.ledger.changes(unit).upsert(row);
        } else if stage.is_pending() {
            self.ledger.changes(unit).upsert(parked_row(message));
        }
        self.ledger.begun = self.ledger.begun.max(unit);
        self.tracked.insert(message.seq);
        self.release(message, stage);
        ticket.stage = Stage::Recorded { unit, hold };
    }

    /// Returns when the record of a job in memory is due, which matters only after a crash.
    pub(super) fn lease(now: Now) -> DateTime<Utc> {
        now.wall + crate::limits::TARGET_GRACE * 5
    }

    pub(super) fn waiting_row(
        &mut self,
        message: &Pending,
        target: TargetId,
        stage: Stage,
        due: DateTime<Utc>,
    ) -> Exception {
        if message.attempts == 0 {
            self.waiting.insert(
                message.seq,
                message.deliver_after.unwrap_or(message.created_at),
            );
            if self.waiting.len() > crate::limits::SUSPECTS_MAX {
                self.waiting.pop_last();
            }
        }
        let error = match self.targets[target].evidence.get(message.seq) {
            Some(suspect) => suspect.error.to_string(),
            None => outbox_core::WAITING_FOR_TARGET.to_owned(),
        };
        Exception {
            next_attempt: Some(due),
            last_error: Some(error),
            blocks_key: stage.is_ordered(),
            ..row(message, DeliveryState::Retrying)
        }
    }

    /// Uses an attempt. The message is dead if that was the last one, or if `is_final`.
    pub(super) fn blame(
        &mut self,
        message: &Pending,
        ticket: Ticket,
        error: Arc<str>,
        is_final: bool,
        now: Now,
    ) {
        self.meters.failed.increment(1);
        let attempts = message.attempts.saturating_add(1);
        let retry = &self.destination.retry;
        let next = retry.next_attempt(attempts, message.created_at, now.wall, &mut self.rng);
        let mut failed = Exception {
            attempts,
            next_attempt: next.filter(|_| !is_final),
            last_error: Some(error.to_string()),
            blocks_key: ticket.stage.is_ordered(),
            ..row(message, DeliveryState::Retrying)
        };
        self.waiting.remove(&message.seq);
        if failed.next_attempt.is_none() {
            failed.state = DeliveryState::Dead;
            if self.destination.on_dead != OnDead::BlockKey {
                failed.blocks_key = false;
                let keys = &mut self.ledger.changes(ticket.stage.unit()).released.keys;
                keys.extend(ticket.key(message));
            }
            self.forget(Some(ticket.target), message.seq);
            self.meters.dead.increment(1);
            self.notices
                .push(Notice::Died(message.clone(), attempts, error));
        }
        self.ledger.changes(ticket.stage.unit()).upsert(failed);
        let hold = Hold::of_record(ticket.stage.is_ordered());
        self.leave(message, ticket, hold);
    }
}

fn parked_row(message: &Pending) -> Exception {
    Exception {
        blocks_key: true,
        ..row(message, DeliveryState::Parked)
    }
}
