//! Reads one inbox, and decides which alerts its consumers require.

use std::collections::BTreeMap;

use chrono::Utc;
use outbox_core::{ConsumerHealth, ConsumerOverview, ConsumerStatus};
use outbox_operations::verdict::consumer_problems;
use tokio::time::Instant;

use crate::options::Watching;
use crate::{limits, logger};

/// Lost records are alerted for this long.
const LOSS_ALERT_SECONDS: u64 = 3_600;

/// A handler's outage is alerted when it has lasted this long.
const UNAVAILABLE_ALERT_SECONDS: u64 = 300;

/// A handler that succeeds on one of its first retries fires no alert.
const FAILING_ALERT_SECONDS: u64 = 30;

/// A consumer that is down or stuck is alerted after a tenth of `unapplied_after`. A restart may take
/// this long in any case.
const RESTART_SECONDS: u64 = 60;

/// One inbox, and its last response.
pub(super) struct Inbox {
    watching: Watching,
    standings: Vec<ConsumerStatus>,
    troubled: Vec<ConsumerHealth>,
    overview: Vec<ConsumerOverview>,
    /// The last request for `troubled` failed, and that was logged.
    is_health_unknown: bool,
    answered: Instant,
    /// Why its last read failed.
    pub problem: Option<String>,
}

/// The state of a consumer in one inbox.
pub(super) struct Seen {
    pub status: ConsumerStatus,
    /// For the gauges.
    pub health: ConsumerHealth,
    /// The text of each alert that it requires, by cause.
    pub problems: BTreeMap<String, String>,
    /// Its inbox has not responded, so none of its alerts may resolve.
    pub is_stale: bool,
}

impl Inbox {
    pub fn new(watching: Watching) -> Self {
        Self {
            watching,
            standings: Vec::new(),
            troubled: Vec::new(),
            overview: Vec::new(),
            is_health_unknown: false,
            answered: Instant::now(),
            problem: None,
        }
    }

    /// Reads the inbox. After a failure, the previous values stay.
    pub async fn ask(&mut self) {
        let asked = self.watching.consumers.standings();
        let asked = tokio::time::timeout(limits::STORE_CALL_MAX, asked).await;
        let error = match asked {
            Ok(Ok(standings)) => {
                (self.standings, self.answered, self.problem) = (standings, Instant::now(), None);
                self.ask_overview().await;
                return self.ask_health().await;
            }
            Ok(Err(error)) => error,
            Err(_) => "read consumer progress from an inbox: timed out".to_owned(),
        };
        // The failure is logged once, not every few seconds.
        if self.problem.is_none() {
            tracing::warn!(
                target: logger::CONSUMERS,
                error,
                "failed to read consumer progress from an inbox"
            );
        }
        self.problem = Some(error);
    }

    /// The relay's checks report a failure of this read.
    async fn ask_overview(&mut self) {
        let asked = async { self.watching.consumers.port().await?.overview().await.ok() };
        if let Ok(Some(overview)) = tokio::time::timeout(limits::STORE_CALL_MAX, asked).await {
            self.overview = overview;
        }
    }

    /// Returns the seconds after which a problem fires its alert.
    fn threshold(&self, cause: &str) -> u64 {
        let lag = self.watching.unapplied_after.as_secs().max(1);
        match cause {
            "behind" | "unknown" | "paused" => lag,
            "silent" | "never_started" | "stuck" => (lag / 10).max(RESTART_SECONDS).min(lag),
            "failing" => FAILING_ALERT_SECONDS,
            // Nothing is dropped before the consumer moves to a broker.
            "unlisted_topic" => u64::MAX,
            _ => 0,
        }
    }

    /// Returns the cause and the text of each alert that the overview of a consumer requires.
    fn handler_alerts(&self, name: &str) -> impl Iterator<Item = (String, String)> {
        let own = self.overview.iter().filter(move |one| one.consumer == name);
        own.flat_map(|one| consumer_problems(one, Utc::now()))
            .filter(|one| one.seconds >= self.threshold(&one.cause) as f64)
            .map(|one| (one.cause, format!("{}. Hint: {}", one.text, one.hint)))
    }

    /// A login may lack the privileges for this and still read the lag.
    async fn ask_health(&mut self) {
        let asked = self.watching.consumers.health();
        let asked = tokio::time::timeout(limits::STORE_CALL_MAX, asked).await;
        match asked.unwrap_or_else(|_| Err("read it: timed out".to_owned())) {
            Ok(troubled) => (self.troubled, self.is_health_unknown) = (troubled, false),
            Err(error) if !std::mem::replace(&mut self.is_health_unknown, true) => {
                tracing::warn!(
                    target: logger::CONSUMERS,
                    error,
                    "failed to read consumer health from an inbox"
                );
            }
            Err(_) => {}
        }
        for health in &mut self.troubled {
            if health.lost_seconds > Some(LOSS_ALERT_SECONDS) {
                health.lost = 0;
            }
        }
    }

    /// Returns an alert text if no consumer of the inbox is known, and reads have failed for long.
    pub fn unknown(&self) -> Option<String> {
        let problem = self
            .problem
            .as_ref()
            .filter(|_| self.standings.is_empty())?;
        let since = self.answered.elapsed();
        (since >= self.watching.unapplied_after).then(|| {
            let since = duration_text(since.as_secs());
            format!(
                "the progress of an inbox's consumers has been unknown for {since}: failed to \
                 {problem}"
            )
        })
    }

    /// Returns its consumers. An unreachable inbox keeps their last known state.
    pub fn seen(&self) -> impl Iterator<Item = Seen> {
        let since = self.answered.elapsed().as_secs();
        // A consumer that crashes before its first fetch has never reported.
        let unreported = self.troubled.iter().map(|health| &health.consumer);
        let unreported = unreported
            .filter(|name| self.standings.iter().all(|known| known.consumer != **name))
            .map(|name| ConsumerStatus::new(name.clone(), 0.0, None));
        let all = self.standings.iter().cloned().chain(unreported);
        all.map(move |mut status| {
            let health = self.troubled.iter().find(|h| h.consumer == status.consumer);
            let (name, health) = (status.consumer.clone(), health.cloned().unwrap_or_default());
            let troubles = health.problems_by_cause().into_iter();
            let troubles = troubles
                .map(|(cause, text)| (cause.to_owned(), format!("consumer {name:?} {text}")));
            let mut problems: BTreeMap<_, _> = troubles.chain(self.handler_alerts(&name)).collect();
            if self.problem.is_some() {
                status.silent_seconds = Some(status.silent_seconds.unwrap_or(0) + since);
            }
            if health.unavailable_seconds < Some(UNAVAILABLE_ALERT_SECONDS) {
                problems.remove("unavailable");
            }
            // A consumer that has never started gets as much time as one that has stopped.
            if status.unapplied_seconds() < self.threshold("never_started") {
                problems.remove("never_started");
            }
            let (cause, text) = lateness(&status, self.problem.as_deref());
            let is_late = status.unapplied_seconds() >= self.threshold("behind")
                || status.silent_seconds >= Some(self.threshold(cause));
            let is_explained = health.never_started
                || cause == "behind"
                    && (problems.contains_key("paused") || problems.contains_key("stuck"));
            if is_late && (!is_explained || self.problem.is_some()) {
                problems.insert(cause.to_owned(), text);
            }
            Seen {
                status,
                health,
                problems,
                is_stale: self.problem.is_some(),
            }
        })
    }
}

impl Seen {
    /// Returns the text that resolves the alert with `cause`, if it no longer applies.
    pub fn end_of(&self, cause: &str) -> Option<String> {
        let name = &self.status.consumer;
        match self.problems.is_empty() {
            _ if self.is_stale || self.problems.contains_key(cause) => None,
            true if cause == "exhausting" => Some(format!(
                "consumer {name:?} has applied or dead-lettered the messages that kept failing"
            )),
            true if cause == "unavailable" => Some(format!(
                "the handler of consumer {name:?} no longer reports a lasting outage"
            )),
            true if matches!(
                cause,
                "failing" | "stuck" | "paused" | "unfed" | "dropped_topic" | "rewound"
            ) =>
            {
                Some(format!(
                    "consumer {name:?} no longer has this problem ({cause})"
                ))
            }
            true => Some(format!("consumer {name:?} has caught up")),
            false => Some(format!(
                "consumer {name:?} no longer has this problem ({cause}), but has another"
            )),
        }
    }
}

/// Returns the cause and the text of a late consumer's alert. `problem` is that of its inbox.
fn lateness(status: &ConsumerStatus, problem: Option<&str>) -> (&'static str, String) {
    let name = &status.consumer;
    match (problem, status.silent_seconds) {
        (Some(problem), silent) => (
            "unknown",
            format!(
                "the progress of consumer {name:?} has been unknown for {}: failed to {problem}",
                duration_text(silent.unwrap_or(0))
            ),
        ),
        (None, Some(silent)) => (
            "silent",
            format!(
                "consumer {name:?} has not reported for {}: it is not running, or cannot reach \
                 its inbox. Messages sent since then are waiting for it",
                duration_text(silent)
            ),
        ),
        (None, None) => (
            "behind",
            format!(
                "consumer {name:?} has not applied a message that was sent {} ago; {} messages \
                 are waiting. Hint: run `outbox status`",
                duration_text(status.behind_seconds.unwrap_or(0)),
                (status.waiting).map_or_else(|| "some".to_owned(), |waiting| waiting.to_string())
            ),
        ),
    }
}

/// Formats a duration in words.
fn duration_text(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        _ => format!("{} min", seconds / 60),
    }
}
