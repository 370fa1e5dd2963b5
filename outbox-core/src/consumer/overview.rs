//! What a consumer is doing: its messages by state, its processes, and how long each type takes.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One consumer, as its inbox shows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ConsumerOverview {
    /// The consumer's name.
    pub consumer: String,
    /// Messages in its queue that can run, including those that do. A broker's are not counted.
    pub waiting: u64,
    /// Messages that wait for another attempt.
    pub retrying: u64,
    /// Messages that its handler has postponed.
    pub postponed: u64,
    /// Messages after a retrying, postponed or dead one of their key.
    pub blocked: u64,
    /// Dead letters whose messages were not applied since.
    pub dead: u64,
    /// Counting stopped at its bound, so there may be more.
    pub estimated: bool,
    /// The error of a message that is retrying, or else postponed. It can quote a payload, so a
    /// relay's role on PostgreSQL cannot read it.
    pub error: Option<String>,
    /// That message's topic.
    pub error_topic: Option<String>,
    /// That message's event type.
    pub error_type: Option<String>,
    /// The earliest first failure among the retrying messages.
    pub failing_since: Option<DateTime<Utc>>,
    /// Since when an operator has paused it.
    pub paused_at: Option<DateTime<Utc>>,
    /// Its running processes.
    pub processes: Vec<ConsumerProcess>,
    /// The problems of its subscription and its state, which its processes also log.
    pub warnings: Vec<ConsumerWarning>,
}

impl ConsumerOverview {
    /// Returns how many messages its handlers were running at their last reports.
    pub fn running(&self) -> u64 {
        let running = self.processes.iter().map(|process| process.running);
        running.fold(0, u64::saturating_add)
    }

    /// Returns the sum of its processes' rates, or `None` if none is known.
    pub fn applied_per_second(&self) -> Option<f64> {
        let rates = self.processes.iter().filter_map(|p| p.applied_per_second);
        rates.reduce(|sum, rate| sum + rate)
    }

    /// Returns the sums of its processes' figures, by topic and type.
    pub fn types(&self) -> Vec<HandledType> {
        let mut all = BTreeMap::new();
        for one in self.processes.iter().flat_map(|process| &process.types) {
            all.entry((&one.topic, &one.event_type))
                .and_modify(|sum: &mut HandledType| {
                    sum.applied = sum.applied.saturating_add(one.applied);
                    sum.failed = sum.failed.saturating_add(one.failed);
                    sum.total_ms += one.total_ms;
                    sum.max_ms = sum.max_ms.max(one.max_ms);
                })
                .or_insert_with(|| one.clone());
        }
        all.into_values().collect()
    }
}

/// A process of a consumer, at its last report. Packages up to 1.1.0 report only a name and a time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ConsumerProcess {
    /// Its name.
    pub instance: String,
    /// When it started.
    pub started_at: Option<DateTime<Utc>>,
    /// When it last reported.
    pub seen_at: DateTime<Utc>,
    /// What it reads: `inbox`, `kafka`, `rabbitmq` or `other`.
    pub source: Option<String>,
    /// The topics that it is configured to read from a broker.
    pub topics: Vec<String>,
    /// How many handlers it can run at once.
    pub workers: Option<u64>,
    /// How many messages were running.
    pub running: u64,
    /// Those that had been running for longest.
    pub oldest: Vec<RunningMessage>,
    /// The messages that it applied per second, between its last two reports.
    pub applied_per_second: Option<f64>,
    /// What it has handled since it started.
    pub types: Vec<HandledType>,
}

/// A message whose handler was running at a report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RunningMessage {
    /// The message's id.
    pub id: Uuid,
    /// Its event type.
    #[serde(rename = "type")]
    pub event_type: String,
    /// How long it had been running, in milliseconds.
    pub ms: f64,
}

/// The attempts for one event type on one topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct HandledType {
    /// The topic.
    pub topic: String,
    /// The event type, or empty.
    #[serde(rename = "type")]
    pub event_type: String,
    /// Attempts that applied their message.
    pub applied: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// The duration of all attempts, in milliseconds.
    pub total_ms: f64,
    /// The duration of the longest, in milliseconds.
    pub max_ms: f64,
}

/// A problem that the inbox has found in a consumer's reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConsumerWarning {
    /// `unfed`, `unlisted_topic` (a broker would not bring it), `dropped_topic` (the broker does
    /// not), or `rewound`.
    pub cause: String,
    /// A sentence that names the consumer, followed by `Hint:`.
    pub text: String,
}
