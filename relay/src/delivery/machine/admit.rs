//! From pages and delivery records to jobs.

use std::sync::Arc;

use outbox_core::{DeliveryState, Due, Exception, KeyRef, Order, Page, Parked, Pending, Waiting};

use super::{Delivery, Now};
use crate::delivery::job::{Hold, Job, Stage, Ticket, has_expired, partition_of};
use crate::delivery::ledger::{NO_UNIT, row};
use crate::delivery::target::TargetId;
use crate::delivery::{Ended, unexpected};

/// The header of a message that an operator has resent: a number that rises each time.
const REDELIVERY: &str = "outbox-redelivery";

impl Delivery {
    pub(super) fn paged(&mut self, page: Page, now: Now) {
        let found = self.is_progress(&page);
        self.more = page.more && found;
        if !found {
            return;
        }
        self.read_through = self.read_through.max(page.through);
        let unit = self.ledger.open(Some(page.through), page.messages.len());
        let late = page.messages.iter().take_while(|message| message.late);
        let late: Vec<_> = late.map(|message| message.seq).collect();
        self.meters.late.increment(late.len() as u64);
        if let Some(unit) = self.ledger.unit(unit) {
            unit.oldest = page.messages.get(late.len()).map(|first| first.created_at);
        }
        self.ledger.changes(unit).late = late;
        let mut last = None;
        for mut message in page.messages {
            let order = match message.key.is_some() && message.deliver_after.is_none() {
                true => self.destination.order,
                false => Order::None,
            };
            let ticket = self.admit(&mut message, Stage::Paged { unit, order }, &mut last, now);
            // Usually no key is blocked, and nothing is hashed.
            let key = (!self.keys.is_empty())
                .then(|| ticket.key(&message))
                .flatten();
            if has_expired(&message, now.wall) {
                self.expire(&message, ticket);
            } else if message.deliver_after.is_some_and(|at| at > now.wall) {
                self.meters.scheduled.increment(1);
                self.ledger.changes(unit).upsert(Exception {
                    next_attempt: message.deliver_after,
                    ..row(&message, DeliveryState::Scheduled)
                });
                self.leave(&message, ticket, Hold::Free);
            } else if let Some(key) = key.filter(|key| self.keys.parks(key)) {
                self.park(&message, ticket, &key);
            } else {
                self.targets[ticket.target]
                    .first
                    .jobs
                    .push_back(Job { message, ticket });
            }
        }
    }

    /// Makes `message` a job of its target. `last` saves the lookup within a run of one target.
    fn admit(
        &mut self,
        message: &mut Pending,
        stage: Stage,
        last: &mut Option<TargetId>,
        now: Now,
    ) -> Ticket {
        outbox_core::capture::admit(message);
        let target = self.targets.of(message, *last, now.at);
        *last = Some(target);
        let goes_alone = message.unreadable.is_some() || self.isolated.contains(&message.seq);
        self.enter(message, stage);
        self.serial += 1;
        Ticket {
            target,
            serial: self.serial,
            stage,
            call_size_max: goes_alone.then_some(1),
            partition: partition_of(&self.targets.naming, message),
        }
    }

    pub(super) fn came_due(&mut self, due: Due, now: Now) {
        let elapsed = now.at - self.loaded_at;
        let is_cut = due.next.is_some_and(|next| next <= now.wall);
        self.due_window.read(due.messages.len(), is_cut, elapsed);
        (self.next_due, self.loaded_at) = (due.next, now.at);
        self.has_unread_records &= due.next.is_some();
        if due.next.is_none()
            && due.messages.is_empty()
            && self.jobs.rows == 0
            && self.ledger.is_empty()
        {
            // Nothing waits, so records that are remembered were deleted by hand.
            self.held.clear();
            self.waiting.clear();
            self.isolated.clear();
        }
        let (mut last, mut first_attempts) = (None, Vec::new());
        for Waiting {
            mut message,
            blocks_key,
            ..
        } in due.messages
        {
            let hold = Hold::of_record(blocks_key);
            let stage = Stage::Loaded { hold };
            if self.tracked.contains(&message.seq) {
                self.renew(&message, stage, now);
                continue;
            }
            if message.redelivery > 0 {
                let headers = Arc::make_mut(message.headers.get_or_insert_default());
                headers.insert(REDELIVERY.to_owned(), message.redelivery.to_string());
            }
            let ticket = self.admit(&mut message, stage, &mut last, now);
            let target = &mut self.targets[ticket.target];
            if has_expired(&message, now.wall) {
                self.expire(&message, ticket);
            } else if message.attempts > 0 || target.evidence.get(message.seq).is_some() {
                target
                    .queue_retry(now.at)
                    .push_back(Job { message, ticket });
            } else {
                first_attempts.push(Job { message, ticket });
            }
        }
        // They are older than the queued jobs, and none of those is an earlier one of their keys.
        for job in first_attempts.into_iter().rev() {
            self.targets[job.ticket.target].first.jobs.push_front(job);
        }
    }

    /// Moves the due time of a job that is still in memory, so that later records can be read.
    fn renew(&mut self, message: &Pending, stage: Stage, now: Now) {
        if !self.ledger.changes(NO_UNIT).rows.contains_key(&message.seq) {
            let target = self.targets.of(message, None, now.at);
            let row = self.waiting_row(message, target, stage, Self::lease(now));
            self.ledger.changes(NO_UNIT).upsert(row);
        }
    }

    pub(super) fn unparked(&mut self, keys: Vec<(KeyRef, Parked)>, now: Now) -> Result<(), Ended> {
        self.loaded_at = now.at;
        let is_written = self.is_written();
        for (key, mut parked) in keys {
            if is_written && (parked.through.is_some() || parked.messages.is_empty()) {
                // Rows that were deleted by hand must not keep the key blocked.
                self.keys.no_rows_parked(&key);
            }
            let marker = self
                .keys
                .marker(&key)
                .filter(|_| !self.keys.has_parked(&key));
            let is_outdated = parked
                .messages
                .iter()
                .any(|m| self.tracked.contains(&m.seq));
            let stage = match (parked.through.map(|at| at.min(self.read_through)), marker) {
                (None, _) if !is_outdated && !parked.messages.is_empty() => {
                    Stage::Loaded { hold: Hold::Parked }
                }
                (Some(through), Some(from)) if through >= from => {
                    // Messages with a due time are outside the key's order, and were not parked.
                    let follows = |m: &Pending| {
                        (from..=through).contains(&m.seq) && m.deliver_after.is_none()
                    };
                    parked.messages.retain(follows);
                    let unit = self.ledger.open(None, parked.messages.len());
                    let marker = self.keys.passed(&key, through);
                    self.ledger
                        .changes(unit)
                        .markers
                        .insert(key.clone(), marker);
                    Stage::Scanned { unit }
                }
                (None, Some(_)) if is_written => {
                    let text = "a key has a marker, but no parked rows and no range to re-read";
                    return Err(unexpected("read parked messages", text));
                }
                _ => {
                    self.keys.snooze(key);
                    continue;
                }
            };
            let mut last = None;
            for mut message in parked.messages {
                self.keys.load_parked(&key, stage.is_pending());
                let ticket = self.admit(&mut message, stage, &mut last, now);
                self.targets[ticket.target]
                    .first
                    .jobs
                    .push_back(Job { message, ticket });
            }
        }
        Ok(())
    }
}
