//! What is held: messages whose place at the broker takes none for now, while others go on.
//!
//! It outlives a session, for an operator's request or a broken connection to the store ends none of it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use chrono::{DateTime, Utc};
use outbox_core::{AlertKind, Pending};
use tokio::time::Instant;

use super::Context;
use super::changes::cut;
use crate::health::Led;

/// Shared by the loop, which holds messages, and the publisher, which sees an outage end.
#[derive(Debug, Default)]
pub(crate) struct Held(Mutex<Messages>);

#[derive(Debug, Default)]
struct Messages {
    /// When they are tried again, each time with when the oldest of its messages was enqueued. Such a time is a
    /// whole second no further away than [`crate::limits::HELD_RETRY_MAX`], so that these are a few hundred
    /// however many messages wait.
    due: BTreeMap<DateTime<Utc>, Cohort>,
    /// The earliest `since` of the cohorts.
    since: Option<Instant>,
    /// The last one's topic, and what the broker said.
    last: String,
    /// The destination is reported as in an outage, because nothing else passes either.
    is_total: bool,
}

/// Messages that are due at the same time.
#[derive(Debug)]
struct Cohort {
    enqueued: DateTime<Utc>,
    /// Since when they have failed.
    since: Instant,
}

impl Held {
    fn lock(&self) -> MutexGuard<'_, Messages> {
        // Plain data: a panic elsewhere leaves nothing half-done in it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// When the oldest of them was enqueued.
    pub(super) fn oldest(&self) -> Option<DateTime<Utc>> {
        self.lock().due.values().map(|cohort| cohort.enqueued).min()
    }
}

impl Context {
    /// The place of `message` takes none for now: it is tried again when it is `due`.
    ///
    /// `since` is its first failure, if known. Otherwise it continues the current outage.
    pub(super) fn holds(
        &self,
        message: &Pending,
        error: &str,
        since: Option<Instant>,
        due: DateTime<Utc>,
    ) {
        let mut held = self.held.lock();
        if held.since.is_none() {
            tracing::warn!(
                destination = %self.name,
                topic = %message.topic,
                error = cut(error),
                "the broker rejects messages of this topic; they wait and are retried"
            );
        }
        let since = since.or(held.since).unwrap_or_else(Instant::now);
        held.since = Some(held.since.map_or(since, |known| known.min(since)));
        held.last = format!("topic {:?}: {}", message.topic, cut(error));
        let enqueued = message.created_at;
        let cohort = held.due.entry(due).or_insert(Cohort { enqueued, since });
        cohort.enqueued = enqueued.min(cohort.enqueued);
        cohort.since = since.min(cohort.since);
    }

    /// Tells of what is held once that has lasted. An outage of the whole broker tells of itself.
    pub(super) fn watch_held(&self) {
        if self.in_outage() {
            return;
        }
        let mut held = self.held.lock();
        let lasts = |since: Instant| since.elapsed() >= self.options.alerts.outage_after;
        let has_lasted = held.since.is_some_and(lasts);
        let is_total = has_lasted && self.broker.rejecting_since().is_some_and(lasts);
        let was_total = std::mem::replace(&mut held.is_total, is_total);
        if is_total {
            self.meters.outages.increment(u64::from(!was_total));
            self.meters.outage.set(1.0);
            let text = format!("the broker rejects every message: {}", held.last);
            self.health.set(&self.name, Led::Outage { text });
        } else if was_total {
            self.meters.outage.set(0.0);
            if !self.is_failing() {
                self.health.set(&self.name, Led::Running);
            }
        }
        if !has_lasted {
            return;
        }
        self.alerts.fire(AlertKind::Outage, Some(&self.name), || {
            format!(
                "destination {:?}: the broker is rejecting some messages, most recently for {}. \
                 They and later messages with the same keys are held without using retry \
                 attempts; all other messages are delivered",
                self.name, held.last
            )
        });
    }

    /// Whatever was due before `next` has been tried: what is still held is due then or later. `None`: no row
    /// waits for its time.
    pub(super) fn tried_before(&self, next: Option<DateTime<Utc>>) {
        let mut held = self.held.lock();
        held.due = match next {
            Some(next) => held.due.split_off(&next),
            None => BTreeMap::new(),
        };
        held.since = held.due.values().map(|cohort| cohort.since).min();
        if held.due.is_empty() && !self.in_outage() {
            self.takes_all();
        }
    }
}
