//! What a consumer's reports say about its subscription and its position. Nothing here does I/O.

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::TopicPattern;
use outbox_core::consumer_reports::{ProgressRow, RunRow};
use outbox_reconcile::expectation::{Activity, Position, Start};
use serde::Deserialize;

/// A message that the broker has acknowledged reaches an idle consumer within this time.
const DELIVERY_TIME: TimeDelta = TimeDelta::seconds(2);

/// A new member of a Kafka group has its partitions after this time, and a crashed one has lost
/// them.
const REBALANCE_TIME: TimeDelta = TimeDelta::seconds(60);

/// A consumer of another broker has subscribed after this time.
const SUBSCRIBE_TIME: TimeDelta = TimeDelta::seconds(10);

/// The fields of a run's report that matter here.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Reported {
    source: Option<String>,
    topics: Option<Vec<String>>,
    start: Option<String>,
}

struct Run {
    instance: String,
    started_at: DateTime<Utc>,
    seen_at: DateTime<Utc>,
    is_running: bool,
    has_stopped: bool,
    reported: Reported,
}

struct Progress {
    instance: String,
    at: DateTime<Utc>,
    waits_since: Option<DateTime<Utc>>,
    waiting: Option<u64>,
}

/// A consumer's runs, oldest first, and the last progress of each instance.
pub(super) struct Reports {
    runs: Vec<Run>,
    progress: Vec<Progress>,
}

impl Reports {
    /// `now` is the time by the store's clock.
    pub fn new(runs: Vec<RunRow>, progress: Vec<ProgressRow>, now: DateTime<Utc>) -> Self {
        let ago = |seconds: f64| {
            let age = TimeDelta::microseconds((seconds.max(0.0) * 1e6) as i64);
            now.checked_sub_signed(age).unwrap_or_default()
        };
        let run = |(instance, started, seen, is_running, has_stopped, report): RunRow| Run {
            instance,
            started_at: ago(started),
            seen_at: ago(seen),
            is_running,
            has_stopped,
            // Any writer can store a report.
            reported: serde_json::from_str(&report.unwrap_or_default()).unwrap_or_default(),
        };
        let progress = progress.into_iter();
        let progress = progress.map(|(instance, age, waits_since, waiting)| Progress {
            instance,
            at: ago(age),
            waits_since,
            waiting: waiting.map(i64::unsigned_abs),
        });
        Self {
            runs: runs.into_iter().map(run).collect(),
            progress: progress.collect(),
        }
    }

    /// Returns the running runs, or else the last one.
    fn current(&self) -> Vec<&Run> {
        let running = Vec::from_iter(self.runs.iter().filter(|run| run.is_running));
        match running.is_empty() {
            true => Vec::from_iter(self.runs.iter().max_by_key(|run| run.seen_at)),
            false => running,
        }
    }

    /// Returns what it reads: `inbox`, `kafka`, `rabbitmq` or `other`.
    pub fn source(&self) -> Option<&str> {
        self.current().last()?.reported.source.as_deref()
    }

    fn is_kafka(&self) -> bool {
        self.source() == Some("kafka")
    }

    /// Returns whether it ended before `time`, and an operator has deleted its progress.
    pub fn is_retired(&self, time: DateTime<Utc>) -> bool {
        let last = self.runs.iter().map(|run| run.seen_at).max();
        self.progress.is_empty() && last.is_some_and(|last| last < time)
    }

    /// Returns its topics at Kafka, unless a regular expression selects them. Another broker's
    /// consumer names queues.
    pub fn topics(&self) -> Option<Vec<TopicPattern>> {
        let mut all = Vec::new();
        for run in self.current() {
            let topics = run.reported.topics.as_ref();
            for topic in topics.filter(|topics| self.is_kafka() && !topics.is_empty())? {
                all.push(topic.parse().ok()?);
            }
        }
        (!all.is_empty()).then_some(all)
    }

    /// Returns where it was meant to start. Whatever that was, it was meant to get the messages
    /// that followed its subscription.
    pub fn start(&self) -> Start {
        let Some(first) = self.runs.first() else {
            return Start::default();
        };
        let stated = self
            .runs
            .iter()
            .find_map(|run| run.reported.start.as_deref());
        let delay = if self.is_kafka() {
            REBALANCE_TIME
        } else {
            SUBSCRIBE_TIME
        };
        let subscribed = match first.is_running {
            true => first.started_at + delay,
            false => first.seen_at.min(first.started_at + delay),
        };
        match stated {
            Some("beginning") => Start::BEGINNING,
            _ => Start {
                skips_before: (stated == Some("now")).then_some(first.started_at),
                reads_from: Some(subscribed),
                is_stated: false,
            },
        }
    }

    /// Returns how far it has come. `has_deferred`: messages wait in its inbox for a retry, and the
    /// oldest one that it reports may be among those.
    pub fn position(&self, has_deferred: bool) -> Position {
        let running = Vec::from_iter(self.runs.iter().filter(|run| run.is_running));
        let run_of = |one: &Progress| running.iter().find(|run| run.instance == one.instance);
        let latest = self.progress.iter().map(|one| one.at).max();
        // The partitions of a crashed process are unread until the group notices.
        let counts = |one: &&Progress| match run_of(one) {
            Some(run) => one.at >= run.started_at,
            None if running.is_empty() || self.is_kafka() => {
                Some(one.at + REBALANCE_TIME) > latest
                    && (running.is_empty() || self.has_crashed(one))
            }
            None => false,
        };
        let counted = Vec::from_iter(self.progress.iter().filter(counts));
        let of_running = Vec::from_iter(counted.iter().filter(|one| run_of(one).is_some()));
        let has_reported = |run: &&Run| of_running.iter().any(|one| one.instance == run.instance);
        let is_complete = running.iter().all(has_reported)
            && (!self.is_kafka() || counted.iter().any(|one| one.waiting.is_some()));
        let passed = |one: &&Progress| match (one.waits_since, one.waiting) {
            (_, Some(0)) if self.is_kafka() => Some(one.at - DELIVERY_TIME),
            (Some(oldest), _) => Some(oldest.min(one.at) - DELIVERY_TIME),
            // A process that stops erases its `waits_since`.
            (None, Some(0)) => Some(one.at - DELIVERY_TIME),
            (None, _) => run_of(one).map(|_| one.at - DELIVERY_TIME),
        };
        let waiting = counted
            .iter()
            .filter_map(|one| one.waiting)
            .fold(0, u64::saturating_add);
        let holds_messages = of_running.iter().any(|one| one.waits_since.is_some());
        let oldest_report = of_running.iter().map(|one| one.at - DELIVERY_TIME).min();
        Position {
            passed: counted
                .iter()
                .map(passed)
                .min()
                .flatten()
                .filter(|_| is_complete),
            waiting,
            reported: (!running.is_empty())
                .then(|| oldest_report.filter(|_| is_complete).unwrap_or_default()),
            activity: match (running.is_empty(), self.runs.is_empty()) {
                (false, _) => Activity::Running,
                (_, false) => Activity::Stopped,
                _ => Activity::Unreported,
            },
            has_order: waiting == 0 && (!holds_messages || has_deferred),
        }
    }

    fn has_crashed(&self, progress: &Progress) -> bool {
        let mut runs = self
            .runs
            .iter()
            .filter(|run| run.instance == progress.instance);
        runs.next_back().is_none_or(|run| !run.has_stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ago(seconds: i64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + TimeDelta::seconds(100_000 - seconds)
    }

    fn run(instance: &str, source: &str, seen: f64, state: &str) -> RunRow {
        let report = format!(r#"{{"source":"{source}","topics":["orders"]}}"#);
        (
            instance.into(),
            900.0,
            seen,
            state == "running",
            state == "stopped",
            Some(report),
        )
    }

    #[test]
    fn consumer_has_passed_only_what_all_its_processes_vouch_for() {
        let (rabbit, kafka) = (
            run("a", "rabbitmq", 1.0, "running"),
            run("a", "kafka", 1.0, "running"),
        );
        let report = |name: &str, age, oldest: Option<i64>, waiting| {
            (name.to_owned(), age, oldest.map(ago), waiting)
        };
        let idle = report("a", 1.0, None, Some(0));
        for (case, runs, progress, passed) in [
            (
                "idle",
                vec![rabbit.clone()],
                vec![report("a", 1.0, None, None)],
                Some(3),
            ),
            (
                "behind",
                vec![rabbit.clone()],
                vec![report("a", 1.0, Some(500), None)],
                Some(502),
            ),
            (
                "stopped",
                vec![run("a", "rabbitmq", 50.0, "stopped")],
                vec![report("a", 52.0, None, None)],
                None,
            ),
            (
                "only retrying",
                vec![kafka.clone()],
                vec![report("a", 1.0, Some(500), Some(0))],
                Some(3),
            ),
            (
                "report of an earlier run",
                vec![rabbit],
                vec![report("a", 950.0, None, None)],
                None,
            ),
            (
                "another process starts",
                vec![kafka.clone(), run("b", "kafka", 0.0, "running")],
                vec![idle.clone()],
                None,
            ),
            (
                "another has crashed",
                vec![run("b", "kafka", 30.0, "crashed"), kafka.clone()],
                vec![idle.clone(), report("b", 30.0, None, Some(0))],
                Some(32),
            ),
            (
                "another has stopped",
                vec![run("b", "kafka", 28.0, "stopped"), kafka],
                vec![idle, report("b", 30.0, None, Some(0))],
                Some(3),
            ),
        ] {
            let position = Reports::new(runs, progress, ago(0)).position(false);
            assert_eq!(position.passed, passed.map(ago), "{case}");
        }
    }

    #[test]
    fn start_is_that_of_the_first_run_that_reports_one() {
        let start = |report: &str| {
            let run = ("a".into(), 900.0, 1.0, true, false, Some(report.into()));
            let start = Reports::new(vec![run], Vec::new(), ago(0)).start();
            (start.skips_before, start.reads_from)
        };
        let beginning = Some(DateTime::UNIX_EPOCH);
        assert_eq!(
            start(r#"{"source":"kafka","start":"beginning"}"#),
            (None, beginning)
        );
        assert_eq!(
            start(r#"{"source":"kafka","start":"now"}"#),
            (Some(ago(900)), Some(ago(840)))
        );
        assert_eq!(start(r#"{"source":"rabbitmq"}"#), (None, Some(ago(890))));
        assert_eq!(start("no JSON"), (None, Some(ago(890))));
    }
}
