//! What all tasks of a consumer share, and how they report a failure.

pub(crate) mod delays;
pub(crate) mod outages;
pub(crate) mod pool;
pub(crate) mod schema;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{Inbox, InboxContract, Pacer, Rate, Record, TopicPattern};
use tokio::time::{Instant, timeout};

use crate::backoff::jitter_rng;
use crate::error::ConsumerError;
use crate::handler::{DeadRecord, guarded};
use crate::identity::record_id;
use crate::jobs::Process;
use crate::limits;
use crate::metrics::Metrics;
use crate::monitoring::activity::Activity;
use crate::monitoring::health::Health;
use crate::monitoring::notices::{Notice, Notices};
use crate::reader::acks::Acks;
use crate::settings::Settings;
use crate::transaction::{Applier, describe};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::shared";

pub(crate) struct State<I: Inbox> {
    pub(crate) applier: Applier<I>,
    /// One for each handler, in their order.
    pub(crate) patterns: Vec<TopicPattern>,
    pub(crate) settings: Settings,
    /// Otherwise it reads only the queue in its inbox.
    pub(crate) has_broker: bool,
    pub(crate) acks: Arc<Acks>,
    pub(crate) pacer: Option<SharedPacer>,
    pub(crate) process: Process,
    pub(crate) schema: schema::Schema,
    pub(crate) activity: Activity,
    pub(crate) pool: pool::Pool<I::Tx>,
    pub(crate) delay_warnings: delays::DelayWarnings,
    /// Records that were applied, skipped, deferred or dead-lettered.
    pub(crate) finished: AtomicU64,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) notices: Notices,
    pub(crate) health: Health,
}

/// Why a task ends.
pub(crate) enum End {
    /// The consumer is stopping. What it has not committed is read again.
    Stop,
    /// The consumer must end with this error.
    Failed(ConsumerError),
}

impl End {
    pub(crate) fn into_result(self) -> Result<(), ConsumerError> {
        match self {
            Self::Stop => Ok(()),
            Self::Failed(error) => Err(error),
        }
    }
}

impl<I: Inbox> State<I> {
    pub(crate) fn consumer(&self) -> &str {
        &self.applier.consumer
    }

    /// For tasks that run only on an inbox that has passed the check.
    pub(crate) fn contract(&self) -> &dyn InboxContract<I::Tx> {
        let contract = self.applier.inbox.contract();
        contract.expect("the inbox had a contract when the consumer started")
    }

    /// Fails if the database is unavailable.
    pub(crate) async fn probe(&self) -> Result<(), String> {
        let limit = limits::PROBE_TIMEOUT;
        match timeout(limit, self.contract().probe(self.consumer())).await {
            Ok(probed) => probed.map_err(describe),
            Err(_) => Err(format!("the database did not respond within {limit:?}")),
        }
    }

    /// The wait after `attempts` failures, or `None` if the policy is exhausted. `max_age` counts
    /// from the first failure, so that old records in a backlog get all their attempts.
    pub(crate) fn backoff(&self, attempts: u32, since: DateTime<Utc>) -> Option<Duration> {
        let (policy, now) = (&self.settings.retry, Utc::now());
        let next = policy.next_attempt(attempts, since, now, &mut jitter_rng())?;
        Some((next - now).to_std().unwrap_or_default())
    }

    pub(crate) fn retrying(
        &self,
        record: &Record,
        attempts: u32,
        delay: Duration,
        error: &str,
        trace: Option<&str>,
    ) {
        self.metrics.retries.increment(1);
        tracing::warn!(
            target: LOGGER,
            consumer = self.consumer(), place = %place(record), attempts, ?delay, error,
            id = %record_id(record), event_type = record.event_type(), trace,
            "record failed; retrying"
        );
    }

    /// Reports a dead letter that is committed, and calls the callback.
    pub(crate) async fn report_dead_letter(&self, dead: &DeadRecord, trace: Option<&str>) {
        self.metrics.dead.increment(1);
        let (consumer, id) = (self.consumer(), dead.id);
        let text = format!(
            "consumer {consumer:?} dead-lettered {} (id {id}) after {} attempts: {}",
            place(&dead.record),
            dead.attempts,
            dead.error
        );
        let event_type = dead.record.event_type();
        tracing::error!(target: LOGGER, event_type, trace, "{}", one_line(&text));
        self.notices.send(Notice::Dead(text));
        let Some(callback) = &self.settings.on_dead_letter else {
            return;
        };
        let called = guarded(|| callback(dead.clone()));
        match timeout(self.applier.attempt_timeout, called).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                let error = one_line(&error.to_string());
                tracing::error!(
                    target: LOGGER,
                    consumer, %id, %error, "the dead-letter callback failed"
                );
            }
            Err(_) => tracing::error!(
                target: LOGGER,
                consumer, %id, "the dead-letter callback timed out"
            ),
        }
    }

    /// Ends the consumer under [`DeadPolicy::Stop`](crate::DeadPolicy::Stop).
    pub(crate) fn stop_at(&self, record: &Record, attempts: u32, error: &str) -> End {
        let error = ConsumerError::Stopped {
            consumer: self.consumer().to_owned(),
            of: record.partition.clone(),
            offset: record.offset,
            id: record_id(record),
            attempts,
            error: error.to_owned(),
        };
        self.notices.send(Notice::Dead(error.to_string()));
        End::Failed(error)
    }
}

fn place(record: &Record) -> String {
    let (of, offset) = (&record.partition, record.offset);
    format!(
        "{} partition {} offset {offset}",
        one_line(&of.topic),
        of.partition
    )
}

/// Escapes control characters. A handler's error can quote a payload, which must not forge a line
/// of the log output.
pub(crate) fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        match c.is_control() || matches!(c, '\u{2028}' | '\u{2029}') {
            true => line.extend(c.escape_default()),
            false => line.push(c),
        }
    }
    line
}

/// Limits the rate of all workers together.
pub(crate) struct SharedPacer {
    pacer: Mutex<Pacer>,
    began: Instant,
}

impl SharedPacer {
    pub(crate) fn new(rate: Rate) -> Self {
        Self {
            pacer: Mutex::new(Pacer::new(rate)),
            began: Instant::now(),
        }
    }

    /// How many of `records` may be applied next, and how long to wait before that.
    pub(crate) fn turn(&self, records: usize) -> (usize, Duration) {
        let mut pacer = self.pacer.lock().unwrap_or_else(PoisonError::into_inner);
        let count = records.min(pacer.burst());
        (count, pacer.grant(count, self.began.elapsed()))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn logged_error_has_no_control_characters() {
        assert_eq!(super::one_line("é\x1b[2J\r\n\"a\""), r#"é\u{1b}[2J\r\n"a""#);
    }
}
