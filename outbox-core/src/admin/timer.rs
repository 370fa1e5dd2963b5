//! Named timers, as relays and operators see them.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde::Serialize;
use uuid::Uuid;

use crate::message::{Message, StoreError, Timer};

/// The result of [`Store::fire_timers`](crate::Store::fire_timers).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FiredTimers {
    /// Messages that were enqueued.
    pub fired: u64,
    /// Timers that were fired or only rescheduled. Zero although one is due means that other
    /// transactions hold the due ones.
    pub handled: u64,
    /// The time until the earliest remaining timer is due, by the store's clock. Zero if it is
    /// already due, and `None` without timers.
    pub next_in: Option<Duration>,
}

impl FiredTimers {
    /// Returns a result.
    pub fn new(fired: u64, handled: u64, next_in: Option<Duration>) -> Self {
        Self {
            fired,
            handled,
            next_in,
        }
    }
}

/// A due timer that [`Store::fire_timers`](crate::Store::fire_timers) has left, usually because
/// another transaction holds it or its strict key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeldTimer {
    /// Its name, as the store has it.
    pub name: Vec<u8>,
    /// Opaque traces of the transactions that held it. One that the previous call did not return
    /// shows that writers take turns, so that a wait for the lock will end.
    pub traces: Vec<String>,
}

impl HeldTimer {
    /// Returns a held timer.
    pub fn new(name: Vec<u8>, traces: Vec<String>) -> Self {
        Self { name, traces }
    }
}

/// What operator tools do to timers: see [`Admin::timers`](crate::Admin::timers).
#[async_trait]
pub trait TimerAdmin: Send + Sync {
    /// Counts the timers. The cost is bounded, however many there are.
    async fn summary(&self) -> Result<TimerSummary, StoreError>;

    /// Returns up to `limit` timers.
    async fn list(&self, query: &TimerQuery, limit: u32) -> Result<Vec<StoredTimer>, StoreError>;

    /// Returns one timer with its message.
    async fn get(&self, name: &str) -> Result<Option<(StoredTimer, Message)>, StoreError>;

    /// Sets a timer in a transaction of its own. Audited as `set_timer`, with the topic as subject.
    async fn set(&self, timer: &Timer) -> Result<(), StoreError>;

    /// Deletes a timer, and returns whether it existed. If it did, this is audited as
    /// `cancel_timer`, with the topic as subject. The name may be personal data, and is not kept.
    async fn cancel(&self, name: &str) -> Result<bool, StoreError>;
}

/// Which timers to list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimerQuery {
    /// The earliest ones, by [`StoredTimer::fire_at`].
    Earliest,
    /// By name, compared as bytes.
    Named {
        /// The names start with this text, which has no wildcards.
        prefix: String,
        /// The names are greater than this one. Empty for the first page.
        after: String,
    },
}

/// A timer that is waiting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StoredTimer {
    /// Its name.
    pub name: String,
    /// Its message's id. A recurring timer derives the id of each occurrence from it.
    pub id: Uuid,
    /// Its message's topic.
    pub topic: String,
    /// Its message's key.
    pub key: Option<String>,
    /// When a relay next handles it. A new recurring timer is due immediately, so that a relay
    /// computes its first occurrence.
    pub fire_at: DateTime<Utc>,
    /// When it was first set. For a recurring timer: when its schedule was set or it last fired.
    pub since: DateTime<Utc>,
    /// The cron expression of a recurring timer.
    pub cron: Option<String>,
    /// The time zone of a recurring timer.
    pub time_zone: Option<String>,
    /// Why a relay could not fire it.
    pub problem: Option<String>,
}

/// The timers of a store at a glance.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct TimerSummary {
    /// Timers, counted up to 10,000.
    pub waiting: u64,
    /// There are more than `waiting`.
    pub more: bool,
    /// Seconds until the earliest one is due, by the store's clock. Negative if it is late.
    pub next_in_seconds: Option<f64>,
    /// Timers that have a [problem](StoredTimer::problem), counted up to 10,000.
    pub failing: u64,
    /// One of those problems.
    pub problem: Option<String>,
}
