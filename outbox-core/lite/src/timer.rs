//! Named timers: messages that wait under a name, outside the message table, until they are due.

use std::time::Duration;

use chrono::{DateTime, Datelike, Utc};

use crate::checks::{check_span, text};
#[cfg(feature = "runtime")]
use crate::schedule::Schedule;
use crate::{limits, InvalidMessage, Message};

/// On a recurring timer's message: the time of its occurrence, as `2026-03-29T07:00:00Z`.
pub const OCCURRENCE_HEADER: &str = "outbox-occurrence";

/// A message to enqueue later. Setting a timer replaces the one that has its name.
///
/// ```
/// use std::time::Duration;
/// # use commitsend_lite::{Message, Timer};
/// let message = Message::event("orders", "order.timed_out", &42)?.key(42);
/// let timer = Timer::after("order-42-timeout", Duration::from_secs(900), message);
/// timer.validate()?;
/// # Ok::<(), commitsend_lite::InvalidMessage>(())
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
                text("cron", expression, limits::KEY_BYTES_MAX)?;
                text("time_zone", time_zone, limits::NAME_BYTES_MAX)?;
                // Otherwise the database checks the schedule.
                #[cfg(feature = "runtime")]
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
#[cfg(feature = "runtime")]
pub fn recurring(expression: &str, time_zone: &str) -> Result<Schedule, InvalidMessage> {
    text("cron", expression, limits::KEY_BYTES_MAX)?;
    text("time_zone", time_zone, limits::NAME_BYTES_MAX)?;
    let invalid = |problem: &str| {
        InvalidMessage::argument("cron", format!("{expression:?} is invalid: {problem}"))
    };
    // `Schedule` accepts more than the SQL functions do. Every store must accept the same.
    let is_plain =
        |c: char| c.is_ascii_alphanumeric() || c.is_ascii_whitespace() || "*,-/@#?".contains(c);
    if let Some(other) = expression.chars().find(|c| !is_plain(*c)) {
        return Err(invalid(&format!("it contains {other:?}")));
    }
    let mut fields = expression.split_whitespace();
    if fields.any(|field| field.contains('?') && field != "?") {
        return Err(invalid("a ? must be alone in its day field"));
    }
    let mut names = expression.split(|c: char| !c.is_ascii_alphabetic());
    let is_long = |name: &str| name.strip_suffix(['L', 'l']).unwrap_or(name).len() > 3;
    if !expression.contains('@') && names.any(is_long) {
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

#[cfg(all(test, feature = "runtime"))]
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
