//! Problems of a consumer that its lag does not show.

use serde::Serialize;

/// Crashes in a row without progress that make a consumer *restarting*.
const RESTARTS_MIN: u64 = 3;

/// What an inbox knows of a consumer's crashes, losses, blocked keys and failing handlers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ConsumerHealth {
    /// The consumer's name.
    pub consumer: String,
    /// The most crashes in a row without progress, of any process that ran in the last 15 minutes.
    pub restarts: u64,
    /// Those of `restarts` that a heartbeat may yet withdraw: a second process on a host looks like
    /// a restart until the first one reports again.
    #[doc(hidden)]
    #[serde(skip)]
    pub presumed_restarts: u64,
    /// Records that the broker deleted unread, in about the last day.
    pub lost: u64,
    /// Seconds since the last of those losses was noticed.
    pub lost_seconds: Option<u64>,
    /// Keys that wait behind a dead letter.
    pub blocked_keys: u64,
    /// A destination has delivered messages to its queue, and none of its processes has reported.
    pub never_started: bool,
    /// Messages that keep failing, and will soon be dead-lettered.
    pub near_exhaustion: u64,
    /// Messages whose handler reports that what it calls is unavailable.
    pub unavailable: u64,
    /// The longest that one of them has been reported so.
    pub unavailable_seconds: Option<u64>,
    /// The handler's error for one of them. It can quote a payload, so no problem's text has it.
    pub unavailable_reason: Option<String>,
}

impl ConsumerHealth {
    /// Returns the health of a consumer without problems.
    pub fn new(consumer: String) -> Self {
        Self {
            consumer,
            ..Self::default()
        }
    }

    /// Returns whether a process keeps crashing without progress.
    pub fn is_restarting(&self) -> bool {
        self.restarts.saturating_sub(self.presumed_restarts) >= RESTARTS_MIN
    }

    /// Sets `presumed_restarts` from each consumer's restarts whose earlier run has stayed silent.
    #[doc(hidden)]
    pub fn confirm_restarts(all: &mut [Self], confirmed: Vec<(String, i64)>) {
        for (consumer, confirmed) in confirmed {
            if let Some(one) = all.iter_mut().find(|one| one.consumer == consumer) {
                one.presumed_restarts = one.restarts.saturating_sub(confirmed.unsigned_abs());
            }
        }
    }

    /// Returns whether a status lists it.
    #[doc(hidden)]
    pub fn is_notable(&self) -> bool {
        self.restarts >= RESTARTS_MIN || !self.problems().is_empty()
    }

    /// Describes each problem with its hint, the most urgent first. A text completes
    /// "consumer NAME …".
    pub fn problems(&self) -> Vec<String> {
        let problems = self.problems_by_cause().into_iter();
        problems.map(|(_, text)| text).collect()
    }

    /// Returns each of the [problems](Self::problems) after the cause of its alert.
    pub fn problems_by_cause(&self) -> Vec<(&'static str, String)> {
        let count = |count: u64, noun: &str| match count {
            1 => format!("1 {noun}"),
            _ => format!("{count} {noun}s"),
        };
        let mut problems = Vec::new();
        if self.is_restarting() {
            problems.push(("restarting", format!(
                "has crashed {} times in a row without progress. Hint: check its log output and \
                 its memory limit",
                self.restarts
            )));
        }
        if self.never_started {
            let text = "has never started, and messages wait in its queue. Hint: start a consumer \
                with this name, or correct the name in the destination's broker";
            problems.push(("never_started", text.to_owned()));
        }
        if self.near_exhaustion > 0 {
            problems.push(("exhausting", format!(
                "will soon dead-letter {} after repeated failures. Hint: `outbox failures` shows \
                 the handler's error. A handler that reports an outage as unavailable uses no \
                 attempts",
                count(self.near_exhaustion, "message")
            )));
        }
        if self.unavailable > 0 {
            problems.push((
                "unavailable",
                format!(
                    "has postponed {} because what its handler calls is unavailable. Hint: restore \
                 the service that the handler's error names; no attempts are used meanwhile",
                    count(self.unavailable, "message")
                ),
            ));
        }
        if self.blocked_keys > 0 {
            problems.push((
                "blocked",
                format!(
                    "has {} blocked by a dead letter. Hint: run `outbox failures`, then retry or \
                 discard the message",
                    count(self.blocked_keys, "key")
                ),
            ));
        }
        if self.lost > 0 {
            problems.push((
                "lost",
                format!(
                    "missed {} that the broker deleted unread. Hint: run `outbox reconcile \
                 --resend --wait`, and raise the topic's retention. This stays for a day, also \
                 after the repair",
                    count(self.lost, "record")
                ),
            ));
        }
        problems
    }
}

/// The messages that a consumer has failed to apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ConsumerFailures {
    /// The consumer's name.
    pub consumer: String,
    /// Dead letters whose messages were not applied since.
    pub dead_letters: u64,
    /// Messages that wait in the inbox for another attempt, or for an earlier message of their key.
    pub deferred: u64,
    /// The age of the oldest deferred message.
    pub deferred_seconds: Option<u64>,
}

impl ConsumerFailures {
    /// Returns a consumer without failures.
    pub fn new(consumer: String) -> Self {
        Self {
            consumer,
            ..Self::default()
        }
    }

    /// Counts `letters` by consumer, sorted by name.
    pub fn of_letters(letters: Vec<crate::consumer::DeadLetter>) -> Vec<Self> {
        let mut all = std::collections::BTreeMap::new();
        for letter in letters {
            let entry = all.entry(letter.consumer);
            let one = entry.or_insert_with_key(|name| Self::new(name.clone()));
            one.dead_letters += 1;
        }
        all.into_values().collect()
    }
}
