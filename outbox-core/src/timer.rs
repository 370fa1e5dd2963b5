//! Named timers: messages that wait under a name, outside the message table, until they are due.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Datelike, Utc};
use serde::Serialize;
use uuid::Uuid;

use crate::message::{check_span, text};
use crate::{InvalidMessage, Message, Schedule, StoreError, limits};

/// On a recurring timer's message: the time of its occurrence, as `2026-03-29T07:00:00Z`.
pub const OCCURRENCE_HEADER: &str = "outbox-occurrence";

/// A message to enqueue later. Setting a timer replaces the one that has its name.
///
/// ```
/// use std::time::Duration;
/// use outbox_core::{Message, Timer};
/// let message = Message::json("orders.timed_out", &42)?.key(42);
/// let timer = Timer::after("order-42-timeout", Duration::from_mins(15), message);
/// timer.validate()?;
/// # Ok::<(), outbox_core::InvalidMessage>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Timer {
    /// Unique in the store: 1 to 512 bytes.
    pub name: String,
    /// When it fires.
    pub when: When,
    /// Replacements cannot defer the timer for longer than this after it was first set.
    pub max_wait: Option<Duration>,
    /// What it enqueues. It cannot have `deliver_after` or `expires_at`.
    pub message: Message,
}

/// When a [`Timer`] fires.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum When {
    /// Once, at this time. A time in the past is due immediately.
    At(DateTime<Utc>),
    /// Once, this long from now by the store's clock.
    After(Duration),
    /// At each occurrence of a cron expression.
    Cron {
        /// Five fields, or a macro such as `@daily`.
        expression: String,
        /// An IANA name, such as `Europe/Berlin` or `UTC`.
        time_zone: String,
    },
}

impl Timer {
    fn new(name: impl Into<String>, when: When, message: Message) -> Self {
        Self {
            name: name.into(),
            when,
            max_wait: None,
            message,
        }
    }

    /// Returns a timer that fires once, at `time`.
    pub fn at(name: impl Into<String>, time: DateTime<Utc>, message: Message) -> Self {
        Self::new(name, When::At(time), message)
    }

    /// Returns a timer that fires once, after `delay`. Setting it repeatedly debounces it.
    pub fn after(name: impl Into<String>, delay: Duration, message: Message) -> Self {
        Self::new(name, When::After(delay), message)
    }

    /// Returns a timer that fires at each occurrence of `expression` in `time_zone`.
    pub fn cron(
        name: impl Into<String>,
        expression: impl Into<String>,
        time_zone: impl Into<String>,
        message: Message,
    ) -> Self {
        let when = When::Cron {
            expression: expression.into(),
            time_zone: time_zone.into(),
        };
        Self::new(name, when, message)
    }

    /// Sets [`Timer::max_wait`].
    #[must_use]
    pub fn max_wait(mut self, max_wait: Duration) -> Self {
        self.max_wait = Some(max_wait);
        self
    }

    /// Checks everything but the store's own payload limit.
    ///
    /// # Errors
    /// The first argument that is invalid, with its value.
    pub fn validate(&self) -> Result<(), InvalidMessage> {
        check_timer_name(&self.name)?;
        let invalid = |field, problem: &str| InvalidMessage::argument(field, problem);
        if self
            .message
            .deliver_after
            .or(self.message.expires_at)
            .is_some()
        {
            let problem = "cannot have deliver_after or expires_at in a timer";
            return Err(invalid("message", problem));
        }
        if let Some(max_wait) = self.max_wait {
            check_span(
                "max_wait",
                max_wait,
                Duration::from_millis(1),
                DELAY_DAYS_MAX,
            )?;
        }
        let mut message = self.message.clone();
        match &self.when {
            When::At(time) if !(1..limits::YEAR_END).contains(&time.year()) => {
                let problem = format!("is {time}: give a time in the years 1 to 9999");
                return Err(invalid("fire_at", &problem));
            }
            When::At(_) => {}
            When::After(delay) => check_span("delay", *delay, Duration::ZERO, DELAY_DAYS_MAX)?,
            When::Cron { .. } if self.max_wait.is_some() => {
                return Err(invalid("max_wait", "cannot be combined with cron"));
            }
            When::Cron {
                expression,
                time_zone,
            } => {
                recurring(expression, time_zone)?;
                message = message.header(OCCURRENCE_HEADER, "2000-01-01T00:00:00Z");
            }
        }
        message.validate_within(limits::PAYLOAD_BYTES_CEILING)
    }
}

/// 100 years. No time that is this far from now exceeds a store's range.
const DELAY_DAYS_MAX: u64 = 36_500;

/// Checks the name of a timer.
///
/// # Errors
/// If it is empty, longer than 512 bytes, or contains NUL.
pub fn check_timer_name(name: &str) -> Result<(), InvalidMessage> {
    text("name", name, limits::KEY_BYTES_MAX)
}

/// Parses a schedule that has occurrences.
pub(crate) fn recurring(expression: &str, time_zone: &str) -> Result<Schedule, InvalidMessage> {
    text("cron", expression, limits::KEY_BYTES_MAX)?;
    text("time_zone", time_zone, limits::NAME_BYTES_MAX)?;
    let invalid = |problem: &str| {
        InvalidMessage::argument("cron", format!("{expression:?} is invalid: {problem}"))
    };
    // `Schedule` accepts more than the SQL functions do. Every store must accept the same.
    let is_plain =
        |c: char| c.is_ascii_alphanumeric() || c.is_ascii_whitespace() || "*,-/@".contains(c);
    if let Some(other) = expression.chars().find(|c| !is_plain(*c)) {
        return Err(invalid(&format!("it contains {other:?}")));
    }
    let mut names = expression.split(|c: char| !c.is_ascii_alphabetic());
    if !expression.contains('@') && names.any(|name| name.len() > 3) {
        return Err(invalid("the names of months and days have three letters"));
    }
    let schedule = expression.parse::<Schedule>();
    let schedule = schedule.map_err(|error| invalid(error.problem()))?;
    if schedule.next_after(DateTime::UNIX_EPOCH).is_none() {
        return Err(invalid("none of its months has such a day"));
    }
    let zone = time_zone.parse();
    Ok(schedule
        .in_zone(zone.map_err(|problem: String| InvalidMessage::argument("time_zone", problem))?))
}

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

#[cfg(test)]
mod tests {
    use super::*;

    fn message() -> Message {
        Message::bytes("t", "")
    }

    #[test]
    fn invalid_argument_is_named_with_its_value() {
        let cron = |expression, zone| Timer::cron("n", expression, zone, message());
        let second = Duration::from_secs(1);
        let full = (0..64).fold(message(), |m, i| m.header(format!("h{i}"), ""));
        for (timer, expected) in [
            (Timer::after("", second, message()), "name is empty"),
            (Timer::after("n", Duration::MAX, message()), "delay is"),
            (
                Timer::after("n", second, message().delay(second)),
                "deliver_after",
            ),
            (
                Timer::after("n", second, message()).max_wait(Duration::ZERO),
                "max_wait is 0",
            ),
            (
                Timer::at("n", DateTime::<Utc>::MAX_UTC, message()),
                "fire_at is",
            ),
            (
                cron("* * * *", "UTC"),
                "cron \"* * * *\" is invalid: it has 4 fields",
            ),
            (
                cron("0 0 30 2 *", "UTC"),
                "none of its months has such a day",
            ),
            (
                cron("@daily", "Europe/Atlantis"),
                "time_zone \"Europe/Atlantis\" is not",
            ),
            (cron("@daily", "UTC").max_wait(second), "max_wait cannot"),
            (
                Timer::cron("n", "@daily", "UTC", full),
                "headers: 65 of them",
            ),
        ] {
            let error = timer.validate().expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert_eq!(cron("0 0 29 2 *", "US/Eastern").validate(), Ok(()));
    }
}
