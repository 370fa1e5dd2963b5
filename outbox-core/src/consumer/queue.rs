//! A consumer's queue in its inbox, as operators see it.

use chrono::{DateTime, Utc};
use serde::Serialize;

use crate::consumer::ConsumerHealth;
use crate::health::ConsumerStatus;

/// The figures of one consumer's queue. An inbox counts only up to a bound.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ConsumerQueue {
    /// The consumer's name.
    pub consumer: String,
    /// Messages in the queue.
    pub waiting: u64,
    /// Seconds since the oldest of them was enqueued.
    pub oldest_seconds: Option<u64>,
    /// Messages whose handler reports that a dependency is unavailable.
    pub unavailable: u64,
    /// The longest that one of them has been waiting for its dependency.
    pub unavailable_seconds: Option<u64>,
    /// The handler's error for one of them.
    pub unavailable_reason: Option<String>,
    /// Messages that have used most of their attempts.
    pub near_exhaustion: u64,
    /// The longest that one of them has been failing.
    pub failing_seconds: Option<u64>,
    /// Whether a destination has ever delivered to this queue.
    pub has_destination: bool,
    /// Whether any process of the consumer has reported.
    pub has_reported: bool,
    /// Messages whose keys have no failure.
    #[serde(skip)]
    pub runnable: u64,
    /// Messages that wait for another attempt.
    #[serde(skip)]
    pub retrying: u64,
    /// Messages that their handler has postponed for a given time.
    #[serde(skip)]
    pub postponed: u64,
    /// Keys that wait behind a dead letter.
    #[serde(skip)]
    pub blocked_keys: u64,
    /// When the oldest message was enqueued.
    #[serde(skip)]
    pub oldest_at: Option<DateTime<Utc>>,
}

impl ConsumerQueue {
    /// Returns an empty queue.
    pub fn new(consumer: String) -> Self {
        Self {
            consumer,
            ..Self::default()
        }
    }

    /// Adds the backlog that destinations have delivered to the consumers' own reports. A consumer
    /// that is not running reports none.
    pub fn add_to_standings(queues: &[Self], standings: &mut Vec<ConsumerStatus>) {
        for queue in queues.iter().filter(|queue| queue.has_destination) {
            let known = standings.iter().position(|s| s.consumer == queue.consumer);
            let status = match known {
                Some(at) => &mut standings[at],
                None if queue.waiting == 0 => continue,
                None => {
                    standings.push(ConsumerStatus::new(queue.consumer.clone(), 0.0, None));
                    standings.last_mut().expect("just pushed")
                }
            };
            let oldest = queue.oldest_seconds.filter(|seconds| *seconds > 0);
            status.behind_seconds = status.behind_seconds.max(oldest);
            status.waiting = status.waiting.max(Some(queue.waiting));
        }
        standings.sort_by_key(|status| std::cmp::Reverse(status.unapplied_seconds()));
    }

    /// Adds what the queues show to `health`, and keeps only the consumers that have problems.
    pub fn add_to_health(queues: Vec<Self>, health: &mut Vec<ConsumerHealth>) {
        for queue in queues {
            let at = health.binary_search_by(|one| one.consumer.cmp(&queue.consumer));
            let at = at.unwrap_or_else(|at| {
                health.insert(at, ConsumerHealth::new(queue.consumer.clone()));
                at
            });
            let one = &mut health[at];
            one.never_started = queue.has_destination && queue.waiting > 0 && !queue.has_reported;
            one.blocked_keys = one.blocked_keys.max(queue.blocked_keys);
            one.unavailable = queue.unavailable;
            one.unavailable_seconds = queue.unavailable_seconds;
            one.unavailable_reason = queue.unavailable_reason;
            // A message with few attempts or short backoffs is near its last one at once.
            if queue.failing_seconds >= Some(FAILING_SECONDS_MIN) {
                one.near_exhaustion = queue.near_exhaustion;
            }
        }
        health.retain(ConsumerHealth::is_notable);
    }
}

/// Messages near exhaustion are a problem when one of them has been failing for this long.
const FAILING_SECONDS_MIN: u64 = 60;

/// The result of [`InboxAdmin::redrive`](crate::InboxAdmin::redrive).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueuedLetter {
    /// The message is in its consumer's queue, or was applied. Its letter is deleted.
    Queued,
    /// Another copy of the message is in the queue, so the letter is kept.
    Waiting,
    /// The letter does not exist.
    Gone,
    /// Nothing has changed, because only a broker can bring the record to its consumer.
    NeedsBroker,
}

impl QueuedLetter {
    /// Reads an outcome of the SQL function `inbox_redrive`.
    pub fn of_outcome(outcome: &str) -> Self {
        match outcome {
            "queued" | "applied" => Self::Queued,
            "waiting" => Self::Waiting,
            "missing" => Self::Gone,
            _ => Self::NeedsBroker,
        }
    }
}

/// What replaces the content of a dead letter when it is redriven.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LetterEdit<'a> {
    /// The payload.
    pub payload: &'a [u8],
    /// The headers, as a JSON object.
    pub headers: &'a str,
}

impl<'a> LetterEdit<'a> {
    /// Returns this edit.
    pub fn new(payload: &'a [u8], headers: &'a str) -> Self {
        Self { payload, headers }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(name: &str, waiting: u64) -> ConsumerQueue {
        ConsumerQueue {
            waiting,
            oldest_seconds: (waiting > 0).then_some(90),
            has_destination: true,
            has_reported: true,
            ..ConsumerQueue::new(name.to_owned())
        }
    }

    fn causes(queue: ConsumerQueue) -> Vec<&'static str> {
        let mut health = Vec::new();
        ConsumerQueue::add_to_health(vec![queue], &mut health);
        let problems = health.iter().flat_map(ConsumerHealth::problems_by_cause);
        problems.map(|(cause, _)| cause).collect()
    }

    #[test]
    fn standings_include_the_backlog_of_consumers_that_do_not_report_it() {
        let mut standings = vec![ConsumerStatus::new("stopped".to_owned(), 40.0, None)];
        let queues = [queue("idle", 0), queue("new", 3), queue("stopped", 7)];
        ConsumerQueue::add_to_standings(&queues, &mut standings);
        standings.sort_by(|a, b| a.consumer.cmp(&b.consumer));
        let seen = standings.iter();
        let seen = seen.map(|s| (&*s.consumer, s.waiting, s.behind_seconds));
        let expected = [("new", Some(3), Some(90)), ("stopped", Some(7), Some(90))];
        assert_eq!(seen.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_consumer_has_never_started_only_if_messages_wait_for_it() {
        let unreported = |waiting| ConsumerQueue {
            has_reported: false,
            ..queue("billing", waiting)
        };
        assert_eq!(causes(unreported(1)), ["never_started"]);
        assert!(causes(unreported(0)).is_empty());
        assert!(causes(queue("billing", 1)).is_empty());
    }

    #[test]
    fn near_exhaustion_is_a_problem_only_after_a_minute_of_failures() {
        let failing = |seconds| ConsumerQueue {
            near_exhaustion: 2,
            failing_seconds: Some(seconds),
            ..queue("billing", 2)
        };
        assert!(causes(failing(59)).is_empty());
        assert_eq!(causes(failing(60)), ["exhausting"]);
    }
}
