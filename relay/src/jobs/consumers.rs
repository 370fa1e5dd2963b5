//! Watches the lag of consumers, and alerts on messages that were sent long ago and are not
//! applied.
//!
//! Only one relay does this, to spare the consumers' databases.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use outbox_core::{AlertKind, ConsumerHealth, ConsumerStatus};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::alerts::{Alerts, Identity};
use crate::jobs::quiet::Quiet;
use crate::leadership::scope::Scope;
use crate::monitoring::health::Health;
use crate::monitoring::telemetry;
use crate::options::Watching;
use crate::{limits, logger};

/// Lost records are alerted for this long.
const LOSS_ALERT_SECONDS: u64 = 3_600;

/// A handler's outage is alerted when it has lasted this long.
const UNAVAILABLE_ALERT_SECONDS: u64 = 300;

/// The cause of the one alert for the consumers that have none of their own.
const OTHERS: &str = "others";

/// Watches the consumers of all inboxes.
pub(crate) struct Watcher {
    /// The consumers whose gauges are set.
    shown: BTreeSet<String>,
    /// Consumers that have an alert of their own.
    named: BTreeSet<String>,
    alerts: Alerts,
    health: Health,
}

/// One inbox, and its last response.
struct Inbox {
    watching: Watching,
    standings: Vec<ConsumerStatus>,
    troubled: Vec<ConsumerHealth>,
    /// The last request for `troubled` failed, and that was logged.
    is_health_unknown: bool,
    answered: Instant,
    /// Why its last read failed.
    problem: Option<String>,
}

/// The state of a consumer in one inbox.
struct Seen {
    status: ConsumerStatus,
    /// For the gauges.
    health: ConsumerHealth,
    /// The text of each alert that it requires, by cause.
    problems: BTreeMap<&'static str, String>,
    /// Its inbox has not responded, so none of its alerts may resolve.
    is_stale: bool,
}

impl Watcher {
    pub(crate) fn new(scope: &Scope) -> Self {
        Self {
            shown: BTreeSet::new(),
            named: BTreeSet::new(),
            alerts: scope.alerts.clone(),
            health: scope.health.clone(),
        }
    }

    /// Checks periodically until `stop`. A round that is dropped then has only read.
    pub(crate) async fn run(
        mut self,
        watching: Vec<Watching>,
        mut quiet: Quiet,
        stop: CancellationToken,
    ) {
        let mut inboxes: Vec<_> = watching.into_iter().map(Inbox::new).collect();
        let rounds = async {
            loop {
                if quiet.is_over(&self.health) {
                    self.look(&mut inboxes).await;
                }
                // Each heartbeat can change whether this relay is responsible.
                let next = match self.health.is_coordinator() {
                    true => limits::SURVEY_INTERVAL,
                    false => limits::BEAT_INTERVAL_MAX,
                };
                tokio::time::sleep(next).await;
            }
        };
        // Dropping a round loses nothing: the next one reads everything again.
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = rounds => {}
        }
    }

    /// Reads the inboxes once, and alerts. It sets no gauge, because the consumers of different
    /// stores may have the same name.
    pub(crate) async fn round(&mut self, watching: Vec<Watching>) {
        let mut inboxes: Vec<_> = watching.into_iter().map(Inbox::new).collect();
        let found = read(&mut inboxes).await;
        self.update_alerts(&found, &inboxes);
    }

    async fn look(&mut self, inboxes: &mut [Inbox]) {
        let mut found = BTreeMap::new();
        if self.health.is_coordinator() {
            found = read(inboxes).await;
            self.update_alerts(&found, inboxes);
        } else {
            self.named.clear();
            self.alerts.leave_where(is_watchers);
        }
        for gone in self.shown.iter().filter(|name| !found.contains_key(*name)) {
            let status = ConsumerStatus {
                waiting: Some(0),
                ..ConsumerStatus::new(gone.clone(), 0.0, None)
            };
            show(&status, &ConsumerHealth::default());
        }
        self.shown = found.keys().cloned().collect();
        let found = found.into_values();
        let found = found.inspect(|seen| show(&seen.status, &seen.health));
        self.health
            .consumers(found.map(|seen| seen.status).collect());
    }

    /// Resolves the alerts that no longer apply, and then fires those that do.
    fn update_alerts(&mut self, found: &BTreeMap<String, Seen>, inboxes: &[Inbox]) {
        let is_troubled = |seen: &Seen| !seen.problems.is_empty();
        (self.named).retain(|name| found.get(name).is_some_and(is_troubled));
        let mut others = 0;
        for (name, _) in found.iter().filter(|(_, seen)| is_troubled(seen)) {
            if self.named.len() < limits::UNAPPLIED_NAMED_MAX {
                self.named.insert(name.clone());
            }
            others += usize::from(!self.named.contains(name));
        }
        let is_complete = inboxes.iter().all(|inbox| inbox.problem.is_none());
        let inboxes = || (1..).map(|number| format!("inbox_{number}")).zip(inboxes);
        self.alerts.resolve_where(|id| match &id.subject {
            _ if !is_watchers(id) => None,
            Some(name) => match found.get(name) {
                Some(seen) => seen.end_of(id.cause()),
                None => is_complete
                    .then(|| format!("consumer {name:?} is no longer listed in any inbox")),
            },
            None if id.cause() == OTHERS => (others == 0 && is_complete)
                .then(|| "few enough consumers are lagging for individual alerts".to_owned()),
            None => {
                let fails =
                    inboxes().any(|(cause, of)| cause == id.cause() && of.problem.is_some());
                (!fails).then(|| "the progress of an inbox's consumers is known again".to_owned())
            }
        });
        let kind = AlertKind::Unapplied;
        for (name, seen) in found.iter().filter(|(name, _)| self.named.contains(*name)) {
            for (cause, text) in &seen.problems {
                let (alerts, name) = (self.alerts.about(cause), Some(name.as_str()));
                match *cause {
                    // Its text has only the number of records, so it changes with each new loss.
                    "lost" => alerts.fire_changed(kind, name, text.clone()),
                    _ => alerts.fire(kind, name, || text.clone()),
                }
            }
        }
        if others > 0 {
            self.alerts.about(OTHERS).fire(kind, None, || {
                format!("{others} more consumers are lagging. Hint: run `outbox status`")
            });
        }
        for (cause, inbox) in inboxes() {
            if let Some(text) = inbox.unknown() {
                self.alerts.about(&cause).fire(kind, None, || text);
            }
        }
    }
}

fn is_watchers(id: &Identity) -> bool {
    id.kind == AlertKind::Unapplied && id.check().is_none()
}

/// Returns each consumer as its worst inbox shows it, with the problems that any inbox shows.
async fn read(inboxes: &mut [Inbox]) -> BTreeMap<String, Seen> {
    let mut all = Vec::new();
    for inbox in inboxes {
        inbox.ask().await;
        all.extend(inbox.seen());
    }
    all.sort_by_key(|seen| Reverse(seen.status.unapplied_seconds()));
    let mut found: BTreeMap<String, Seen> = BTreeMap::new();
    for seen in all {
        match found.get_mut(&seen.status.consumer) {
            Some(worst) => {
                worst.is_stale |= seen.is_stale;
                let (health, other) = (&mut worst.health, seen.health);
                health.near_exhaustion = health.near_exhaustion.max(other.near_exhaustion);
                health.unavailable_seconds =
                    health.unavailable_seconds.max(other.unavailable_seconds);
                for (cause, text) in seen.problems {
                    worst.problems.entry(cause).or_insert(text);
                }
            }
            None => drop(found.insert(seen.status.consumer.clone(), seen)),
        }
    }
    found
}

impl Inbox {
    fn new(watching: Watching) -> Self {
        Self {
            watching,
            standings: Vec::new(),
            troubled: Vec::new(),
            is_health_unknown: false,
            answered: Instant::now(),
            problem: None,
        }
    }

    /// Reads the inbox. After a failure, the previous values stay.
    async fn ask(&mut self) {
        let asked = self.watching.consumers.standings();
        let asked = tokio::time::timeout(limits::STORE_CALL_MAX, asked).await;
        let error = match asked {
            Ok(Ok(standings)) => {
                (self.standings, self.answered, self.problem) = (standings, Instant::now(), None);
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
    fn unknown(&self) -> Option<String> {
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
    fn seen(&self) -> impl Iterator<Item = Seen> {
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
            let troubles =
                troubles.map(|(cause, text)| (cause, format!("consumer {name:?} {text}")));
            let mut problems: BTreeMap<_, _> = troubles.collect();
            if self.problem.is_some() {
                status.silent_seconds = Some(status.silent_seconds.unwrap_or(0) + since);
            }
            if health.unavailable_seconds < Some(UNAVAILABLE_ALERT_SECONDS) {
                problems.remove("unavailable");
            }
            // A consumer that has never started gets as much time as one that has stopped.
            if status.unapplied_seconds() < self.watching.unapplied_after.as_secs().max(1) {
                problems.remove("never_started");
            } else if !health.never_started || self.problem.is_some() {
                problems.extend([lateness(&status, self.problem.as_deref())]);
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
    fn end_of(&self, cause: &str) -> Option<String> {
        let name = &self.status.consumer;
        match self.problems.is_empty() {
            _ if self.is_stale || self.problems.contains_key(cause) => None,
            true if cause == "exhausting" => Some(format!(
                "consumer {name:?} has applied or dead-lettered the messages that kept failing"
            )),
            true if cause == "unavailable" => Some(format!(
                "the handler of consumer {name:?} no longer reports a lasting outage"
            )),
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
                 are waiting. Hint: check the consumer's log output, and run `outbox dead \
                 letters` to see its dead letters",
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

fn show(status: &ConsumerStatus, health: &ConsumerHealth) {
    let set = |name: &'static str, value: u64| {
        metrics::gauge!(name, "consumer" => status.consumer.clone()).set(value as f64);
    };
    set(telemetry::UNAPPLIED, status.unapplied_seconds());
    set(telemetry::NEAR_EXHAUSTION, health.near_exhaustion);
    set(
        telemetry::UNAVAILABLE,
        health.unavailable_seconds.unwrap_or(0),
    );
    if let Some(waiting) = status.waiting {
        set(telemetry::WAITING, waiting);
    }
}
