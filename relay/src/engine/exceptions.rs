//! Messages with a delivery row: what is due, and what is parked behind a key that is free again.
//!
//! They are sent in turns: see `turns`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, DurationRound, TimeDelta, Utc};
use outbox_core::{
    Class, DeliveryState, Exception, Failure, KeyRef, OnDead, PageLimit, Parked, Pending, Seq,
    Waiting,
};
use rand::seq::SliceRandom;
use tokio::time::Instant;

use super::changes::{Changes, cut, row};
use super::publisher::Report;
use super::stretch::has_expired;
use super::{Ended, Engine};
use crate::limits;

/// The header of a message that is sent again because somebody has asked for it: a number that rises each time.
const REDELIVERY: &str = "outbox-redelivery";

/// Where a message of a turn comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// A row that was due; whether it blocks its key.
    Due { blocks: bool },
    /// A parked row.
    Parked,
    /// Re-read from the log, behind the marker of its key.
    Marked,
}

/// What a turn collected.
#[derive(Debug, Default)]
pub(crate) struct Exceptions {
    origins: HashMap<Seq, Origin>,
    /// Keys re-read behind their marker, and up to where.
    scans: HashMap<KeyRef, Seq>,
    changes: Changes,
    pub expired: usize,
}

/// Messages of a turn, within bounds.
pub(super) struct Load {
    pub messages: Vec<Pending>,
    /// What is left of its limit.
    left: PageLimit,
}

impl Exceptions {
    /// Every message of a turn has one; a stranger would be treated like a row that is not ours.
    fn origin(&self, message: &Pending) -> Origin {
        let due = Origin::Due { blocks: false };
        self.origins.get(&message.seq).copied().unwrap_or(due)
    }
}

impl Load {
    pub(super) fn new(rows: usize, bytes: usize) -> Self {
        Self {
            messages: Vec::new(),
            left: PageLimit { rows, bytes },
        }
    }

    fn room(&self) -> Option<PageLimit> {
        (self.left.rows > 0 && self.left.bytes > 0).then_some(self.left)
    }

    fn push(&mut self, message: Pending) {
        self.left.rows = self.left.rows.saturating_sub(1);
        self.left.bytes = self.left.bytes.saturating_sub(message.size());
        self.messages.push(message);
    }
}

impl Engine {
    /// Collects the rows that are due.
    pub(super) async fn collect_due(
        &mut self,
        turn: &mut Exceptions,
        load: &mut Load,
    ) -> Result<(), Ended> {
        let (now, limit) = (self.context.clock.now(), load.left);
        let due = super::bounded(&self.context, "due", self.session.due(now, limit)).await?;
        self.next_due = due.next;
        for waiting in due.messages {
            self.take_due(waiting, now, turn, load);
        }
        Ok(())
    }

    fn take_due(
        &mut self,
        waiting: Waiting,
        now: DateTime<Utc>,
        turn: &mut Exceptions,
        load: &mut Load,
    ) {
        let Waiting {
            mut message,
            blocks_key: blocks,
            ..
        } = waiting;
        mark_as_sent_again(&mut message);
        if has_expired(&message, now) {
            self.expire(&message, Origin::Due { blocks }, turn);
            return;
        }
        turn.origins.insert(message.seq, Origin::Due { blocks });
        load.push(message);
    }

    /// Collects parked messages of keys without a blocker, and returns those keys. Keys that need a
    /// query of their own are read only `until` then, but at least one is.
    pub(super) async fn collect_parked(
        &mut self,
        turn: &mut Exceptions,
        load: &mut Load,
        until: Instant,
    ) -> Result<HashSet<KeyRef>, Ended> {
        let mut ready = self.keys.take_ready(load.left.rows);
        let rows = self.session.parked_rows(&ready, load.left);
        let rows = super::bounded(&self.context, "parked", rows).await?;
        let mut draining: HashSet<KeyRef> = rows.iter().filter_map(Pending::key_ref).collect();
        self.take_parked_rows(rows, turn, load);
        ready.retain(|key| !draining.contains(key));
        // Not all of them may fit, and none must always be last.
        ready.shuffle(&mut self.rng);
        for key in ready.into_iter().take(limits::DRAIN_KEYS_MAX) {
            let Some(limit) = load.room() else {
                break;
            };
            let parked =
                super::bounded(&self.context, "parked", self.session.parked(&key, limit)).await?;
            match parked.through {
                Some(through) => self.take_marked(&key, through, parked, turn, load),
                None => self.take_parked(&key, parked, turn, load)?,
            }
            draining.insert(key);
            if Instant::now() > until {
                break;
            }
        }
        Ok(draining)
    }

    fn take_parked(
        &mut self,
        key: &KeyRef,
        parked: Parked,
        turn: &mut Exceptions,
        load: &mut Load,
    ) -> Result<(), Ended> {
        if parked.messages.is_empty() {
            if self.keys.marker(key).is_some() {
                return Err(super::unexpected(
                    "read parked messages",
                    "a key has a marker, but no parked rows and no range to re-read",
                ));
            }
            // Somebody removed the rows: the count must not keep the key, and spin the loop.
            tracing::warn!(
                topic = %key.topic,
                key = %key.key,
                "a key's parked messages were counted, but their rows are missing"
            );
            self.keys.no_rows_parked(key);
        }
        self.take_parked_rows(parked.messages, turn, load);
        Ok(())
    }

    fn take_parked_rows(&mut self, rows: Vec<Pending>, turn: &mut Exceptions, load: &mut Load) {
        let now = self.context.clock.now();
        for message in rows {
            if has_expired(&message, now) {
                self.expire(&message, Origin::Parked, turn);
                continue;
            }
            turn.origins.insert(message.seq, Origin::Parked);
            load.push(message);
        }
    }

    fn take_marked(
        &mut self,
        key: &KeyRef,
        through: Seq,
        parked: Parked,
        turn: &mut Exceptions,
        load: &mut Load,
    ) {
        self.keys.no_rows_parked(key);
        // What was not read as a page yet will come as one.
        let through = through.min(self.read_through);
        turn.scans.insert(key.clone(), through);
        let now = self.context.clock.now();
        let behind = parked.messages.into_iter().filter(|m| m.seq <= through);
        // Those with a due time were never parked: they have no place in the key's order.
        for message in behind.filter(|m| m.deliver_after.is_none()) {
            if has_expired(&message, now) {
                self.expire(&message, Origin::Marked, turn);
                continue;
            }
            turn.origins.insert(message.seq, Origin::Marked);
            load.push(message);
        }
    }

    fn expire(&mut self, message: &Pending, origin: Origin, turn: &mut Exceptions) {
        self.context.meters.expired.increment(1);
        turn.expired += 1;
        turn.changes.upsert(row(message, DeliveryState::Expired));
        self.leave(message, origin);
    }

    /// A row stops waiting: sent, expired, or dead without blocking.
    fn leave(&mut self, message: &Pending, origin: Origin) {
        let key = message.key_ref();
        match (origin, key) {
            (Origin::Due { blocks: true }, Some(key)) => self.keys.unblock(&key),
            (Origin::Parked, Some(key)) => self.keys.unpark(&key),
            _ => {}
        }
    }

    /// Books what became of a turn.
    pub(super) fn turn_is_over(&mut self, mut turn: Exceptions, report: Report) {
        for message in report.sent {
            let origin = turn.origin(&message);
            // One behind a marker has no row, but the store notes when it was sent.
            turn.changes.remove(message.seq);
            self.leave(&message, origin);
        }
        let mut touched: HashSet<KeyRef> = HashSet::new();
        let mut left_behind = report.unsent;
        for (message, failure) in report.failed {
            let key = message.key_ref().filter(|_| self.ordered());
            // Behind one of its key that failed, it should not have been tried: it stays as it is.
            if key.is_some_and(|key| !touched.insert(key)) {
                left_behind.push(message);
                continue;
            }
            let origin = turn.origin(&message);
            self.failed_again(&message, origin, &failure, &mut turn.changes);
        }
        self.move_markers(&mut turn, &left_behind);
        self.commit_changes(turn.changes);
        let next = [self.next_due, self.begun_due].into_iter().flatten().min();
        match left_behind.is_empty() {
            true => self.context.tried_before(next),
            false => self.next_due = Some(self.context.clock.now()),
        }
    }

    /// A message of a turn failed on its own account.
    fn failed_again(
        &mut self,
        message: &Pending,
        origin: Origin,
        failure: &Failure,
        changes: &mut Changes,
    ) {
        let blocks = match origin {
            Origin::Due { blocks } => blocks,
            Origin::Parked | Origin::Marked => self.keeps_order(message),
        };
        let failed = self.judge(message, failure, blocks);
        match origin {
            // The row stays as it is to its key.
            Origin::Due { blocks }
                if failed.state == DeliveryState::Retrying || (blocks && failed.blocks_key) => {}
            Origin::Due { .. } => self.leave(message, origin),
            Origin::Parked | Origin::Marked => {
                // Blocked before it is unparked, or the key would be free in between.
                if failed.blocks_key
                    && let Some(key) = message.key_ref()
                {
                    self.keys.block(&key);
                }
                self.leave(message, origin);
            }
        }
        changes.upsert(failed);
    }

    /// Moves the markers that were read behind past what is dealt with.
    fn move_markers(&mut self, turn: &mut Exceptions, left_behind: &[Pending]) {
        let mut first_left: HashMap<KeyRef, Seq> = HashMap::new();
        for message in left_behind {
            if let (Origin::Marked, Some(key)) = (turn.origin(message), message.key_ref()) {
                let first = first_left.entry(key).or_insert(message.seq);
                *first = message.seq.min(*first);
            }
        }
        for (key, through) in std::mem::take(&mut turn.scans) {
            let passed = first_left.get(&key).map_or(through, |first| first - 1);
            let left = self.keys.passed(&key, passed);
            turn.changes.marker(key, left);
        }
    }

    /// What a failed attempt makes of a message: held, retried, or dead.
    pub(super) fn judge(
        &mut self,
        message: &Pending,
        failure: &Failure,
        blocks: bool,
    ) -> Exception {
        let now = self.context.clock.now();
        let mut failed = row(message, DeliveryState::Retrying);
        failed.last_error = Some(cut(&failure.text));
        failed.blocks_key = blocks;
        if failure.class == Class::Outage {
            let since = self.context.broker.failing_since(message);
            let age = || outbox_core::age(message.created_at, now);
            let due = hold_until(since.map_or_else(age, |since| since.elapsed()), now);
            self.context.holds(message, &failure.text, since, due);
            failed.next_attempt = Some(due);
            return failed;
        }
        self.context.meters.failed.increment(1);
        failed.attempts = message.attempts.saturating_add(1);
        failed.next_attempt = match failure.class {
            Class::Permanent => None,
            _ => self.destination.retry.next_attempt(
                failed.attempts,
                message.created_at,
                now,
                &mut self.rng,
            ),
        };
        if failed.next_attempt.is_none() {
            failed.state = DeliveryState::Dead;
            failed.blocks_key = blocks && self.destination.on_dead == OnDead::BlockKey;
            self.context.meters.dead.increment(1);
            self.context.died(message, failed.attempts, &failure.text);
        }
        failed
    }
}

/// Whoever gets a message that an operator has asked for again can tell.
fn mark_as_sent_again(message: &mut Pending) {
    if message.redelivery > 0 {
        let headers = message.headers.get_or_insert_default();
        let number = message.redelivery.to_string();
        Arc::make_mut(headers).insert(REDELIVERY.to_owned(), number);
    }
}

/// When a message is tried again whose place at the broker takes none for now. Many come together, so
/// that they share turns.
fn hold_until(waited: Duration, now: DateTime<Utc>) -> DateTime<Utc> {
    let step = limits::HELD_RETRY_STEP;
    let wait = (waited / 8).clamp(step, limits::HELD_RETRY_MAX);
    (now + wait)
        .duration_round_up(TimeDelta::from_std(step).unwrap_or_default())
        .unwrap_or(now + wait)
}
