//! What a destination's sessions share, and the events that they report.
//!
//! - `lease`: until when it may publish; `progress`: when it gives its lease up.
//! - `pace`, `commons`: what it shares with the store's other destinations.
//! - `budget`: what it shares with the whole process.

pub(crate) mod budget;
pub(crate) mod commons;
pub(crate) mod lease;
mod long_poll;
pub(crate) mod pace;
mod progress;
mod schedule;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{AlertKind, Batch, Broker, Clock, Page, Pending, Unrouted};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use progress::{Histories, Progress};

use crate::alerts::Alerts;
use crate::alerts::losses::LossReporter;
use crate::delivery::context::budget::Budget;
use crate::delivery::context::commons::Commons;
use crate::delivery::context::lease::Deadline;
use crate::logger;
use crate::monitoring::health::Health;
use crate::monitoring::situation::Activity;
use crate::monitoring::telemetry::Meters;
use crate::monitoring::text::cut;
use crate::options::RelayOptions;
use crate::runtime::signal::Signal;

/// One lead of one destination, across its sessions.
#[derive(Clone)]
pub(crate) struct Context {
    pub name: Arc<str>,
    pub broker: Arc<dyn Broker>,
    pub clock: Arc<dyn Clock>,
    pub options: Arc<RelayOptions>,
    pub deadline: Deadline,
    /// Finish what is in flight, settle, and end.
    pub stop: CancellationToken,
    /// The time for that is up: drop what is in flight.
    pub abandon: CancellationToken,
    /// The control version last read from the board.
    pub control: watch::Receiver<i64>,
    /// Raised by a wake-up notification: there may be something to send.
    pub wake_ups: Signal,
    pub budget: Arc<Budget>,
    pub commons: Arc<Commons>,
    pub meters: Meters,
    pub health: Health,
    pub alerts: Alerts,
    pub losses: LossReporter,
    pub progress: Arc<Progress>,
    pub activity: Arc<Activity>,
    /// The store is one of many, so this lead is one of many short ones.
    pub is_one_of_many: bool,
    /// When the lead began.
    pub began: Instant,
}

impl Context {
    /// A source of random waits for one user of this lead; `salt` tells the users apart.
    pub(crate) fn random(&self, salt: u64) -> StdRng {
        match self.options.seed {
            None => StdRng::from_rng(&mut rand::rng()),
            Some(seed) => {
                let mut mixed = DefaultHasher::new();
                (seed, &self.name, salt).hash(&mut mixed);
                StdRng::seed_from_u64(mixed.finish())
            }
        }
    }

    /// Records that the broker has acknowledged `size` messages of `batch`.
    pub(crate) fn published(&self, batch: &Batch, size: usize, elapsed: Duration) {
        self.progress.broker_works();
        self.activity.add_sent(size as u64);
        self.meters.publish.record(elapsed.as_secs_f64());
        self.meters.batch.record(size as f64);
        if let Some(first) = batch.messages.iter().find(|m| !m.late) {
            let age = outbox_core::age(first.created_at, self.clock.now());
            self.meters.delivery.record(age.as_secs_f64());
        }
    }

    /// Reports a dead message.
    pub(crate) fn died(&self, message: &Pending, attempts: u32, error: &str) {
        let text = format!(
            "message {} (topic {:?}, seq {}) is dead at destination {:?} after {attempts} \
             attempt(s): {}. Hint: run `outbox failures {}`, then retry or \
             discard it",
            message.id,
            message.topic,
            message.seq,
            self.name,
            cut(error),
            self.name,
        );
        tracing::warn!(
            target: logger::LEAD_CONTEXT,
            destination = %self.name,
            seq = message.seq,
            id = %message.id,
            attempts,
            error,
            "message dead-lettered"
        );
        self.alerts.count(AlertKind::Dead, &self.name, 1, text);
    }

    /// Reports that the broker has dropped messages as duplicates, although no relay is known to
    /// have sent them.
    pub(crate) fn unexpected_duplicates(&self, first: &Pending, count: u64) {
        let (name, seq) = (&self.name, first.seq);
        self.meters.unexpected.increment(count);
        tracing::warn!(
            target: logger::LEAD_CONTEXT,
            destination = %name,
            seq,
            id = %first.id,
            count,
            "the broker reported new messages as duplicates"
        );
        let text = format!(
            "destination {name:?}: the broker reported {count} message(s) as duplicates that \
             this relay had not sent before, starting at seq {seq} (id {}). A copy of the store, \
             or another relay, may be publishing under the same name. Hint: run `outbox \
             reconcile -d {name}` to check that the broker holds these messages",
            first.id
        );
        self.alerts
            .count(AlertKind::UnexpectedDuplicate, name, count, text);
    }

    /// Reports the gaps and the unrouted topics of a page.
    pub(crate) fn saw(&self, page: &Page) {
        self.meters.pages.increment(1);
        self.meters.gaps.set(page.gaps_open as f64);
        self.meters.gap_age.set(page.gap_age_max.as_secs_f64());
        self.watch_gaps(page);
        self.unrouted(&page.unrouted);
    }

    fn watch_gaps(&self, page: &Page) {
        let kind = AlertKind::StuckGap;
        if page.gaps_open > 0 && page.gap_age_max >= self.options.alerts.gap_after {
            self.alerts.fire(kind, Some(&self.name), || {
                format!(
                    "{} open gap(s) at destination {:?}, the oldest for {:?}: a transaction has \
                     taken a seq and has not committed. Only its own messages are delayed. Hint: \
                     run `outbox doctor` to identify it",
                    page.gaps_open, self.name, page.gap_age_max
                )
            });
        } else {
            self.no_old_gap();
        }
    }

    /// All gaps are closed.
    pub(crate) fn no_gaps(&self) {
        self.meters.gaps.set(0.0);
        self.meters.gap_age.set(0.0);
        self.no_old_gap();
    }

    fn no_old_gap(&self) {
        self.alerts
            .resolve(AlertKind::StuckGap, Some(&self.name), || {
                format!("destination {:?} no longer has a stuck gap", self.name)
            });
    }

    /// Sends one notice for a page, however many topics it has.
    fn unrouted(&self, topics: &[Unrouted]) {
        let Some(most) = topics.iter().max_by_key(|topic| topic.count) else {
            return;
        };
        let count = topics.iter().map(|topic| topic.count).sum();
        self.meters.unrouted.increment(count);
        let others = match topics.len() - 1 {
            0 => String::new(),
            others => format!(", and messages of {others} more topics,"),
        };
        let text = format!(
            "{} message(s) of topic {:?} (seq {} to {}){others} match no destination. Hint: \
             check for a mistyped topic or a missing destination. `outbox unrouted list` shows \
             every such topic",
            most.count, most.topic, most.first, most.last
        );
        self.alerts
            .count(AlertKind::Unrouted, &self.name, count, text);
    }

    /// `oldest` is when the oldest message read and not sent was enqueued.
    pub(crate) fn watch_lag(&self, oldest: Option<DateTime<Utc>>) {
        let lag = oldest.map_or(Duration::ZERO, |at| outbox_core::age(at, self.clock.now()));
        self.meters.lag.set(lag.as_secs_f64());
        let Some(limit) = self.own_lag_limit() else {
            return;
        };
        if lag >= limit {
            self.alerts.fire(AlertKind::Lag, Some(&self.name), || {
                format!(
                    "destination {:?} is lagging: its oldest message has waited {} s (threshold: \
                     {} s)",
                    self.name,
                    lag.as_secs(),
                    limit.as_secs()
                )
            });
        } else if lag < limit / 2 {
            self.alerts.resolve(AlertKind::Lag, Some(&self.name), || {
                format!("destination {:?} has caught up", self.name)
            });
        }
    }
}
