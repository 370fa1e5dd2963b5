//! Combines what a store has read about consumers. Only the stores use this.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use chrono::{DateTime, Utc};

use crate::admin::{InboxAdmin, InboxAdminError};
use crate::consumer::{
    ConsumerOverview, ConsumerProcess, ConsumerQueue, ConsumerWarning, InboxQuery, MessageState,
};
use crate::health::ConsumerStatus;

/// Where the inbox's SQL stops counting.
const COUNTED_MAX: u64 = 10_000;

/// Failing messages that are read for one error, because some may have moved on.
const SAMPLED: u32 = 10;

type Time = DateTime<Utc>;

/// A row of `inbox_consumers`: the name, the dead letters, and since when it is paused and failing.
pub type ConsumerRow = (String, i64, Option<Time>, Option<Time>);

/// A running process: its consumer, instance, start, last heartbeat, rate, report and warnings.
pub type ProcessRow = (
    String,
    String,
    Option<Time>,
    Time,
    Option<f64>,
    Option<String>,
    Option<String>,
);

/// A consumer's latest run: the consumer, whether the run has just started, and whether it reads
/// only the queue.
pub type RunRow = (String, bool, bool);

/// The figures that [`InboxAdmin::for_one_observation`] keeps. The default keeps none.
#[derive(Clone, Debug, Default)]
pub struct QueueCache(Option<Arc<OnceLock<Vec<ConsumerQueue>>>>);

impl QueueCache {
    /// Returns an empty cache that keeps its first result.
    pub fn enabled() -> Self {
        Self(Some(Arc::default()))
    }

    /// Returns the kept figures, or else those of `read`.
    ///
    /// # Errors
    /// The error of `read`, which is not kept.
    pub async fn get_or<E>(
        &self,
        read: impl Future<Output = Result<Vec<ConsumerQueue>, E>>,
    ) -> Result<Vec<ConsumerQueue>, E> {
        if let Some(queues) = self.0.as_deref().and_then(OnceLock::get) {
            return Ok(queues.clone());
        }
        let queues = read.await?;
        Ok(match &self.0 {
            Some(kept) => kept.get_or_init(|| queues).clone(),
            None => queues,
        })
    }
}

/// Returns [`InboxAdmin::overview`]. `consumers` is `None` if the inbox is too old for them.
///
/// # Errors
/// The inbox's error.
pub async fn overview(
    inbox: &dyn InboxAdmin,
    consumers: Option<Vec<ConsumerRow>>,
    processes: Vec<ProcessRow>,
) -> Result<Vec<ConsumerOverview>, InboxAdminError> {
    let mut all = BTreeMap::<String, ConsumerOverview>::new();
    if consumers.is_none() {
        for failures in unless_withheld(inbox.failures().await)? {
            all.entry(failures.consumer).or_default().dead = failures.dead_letters;
        }
    }
    for (name, dead, paused_at, failing_since) in consumers.into_iter().flatten() {
        let one = all.entry(name).or_default();
        one.dead = dead.unsigned_abs();
        (one.paused_at, one.failing_since) = (paused_at, failing_since);
    }
    for queue in inbox.queues().await? {
        let one = all.entry(queue.consumer).or_default();
        (one.waiting, one.retrying) = (queue.runnable, queue.retrying);
        one.postponed = queue.postponed + queue.unavailable;
        one.blocked = (queue.waiting).saturating_sub(one.waiting + one.retrying + one.postponed);
    }
    for row in processes {
        add_process(all.entry(row.0.clone()).or_default(), row);
    }
    for (name, one) in &mut all {
        one.consumer.clone_from(name);
        let failing = one.retrying + one.postponed;
        one.estimated = one.waiting.max(failing).max(one.dead) >= COUNTED_MAX;
        if failing > 0 {
            add_error(inbox, one).await?;
        }
    }
    Ok(all.into_values().collect())
}

/// Any writer can store a report, so one that cannot be read must hide nothing else.
fn add_process(one: &mut ConsumerOverview, row: ProcessRow) {
    let (_, instance, started_at, seen_at, applied_per_second, report, warnings) = row;
    one.processes.push(ConsumerProcess {
        instance,
        started_at,
        seen_at,
        applied_per_second,
        ..serde_json::from_str(&report.unwrap_or_default()).unwrap_or_default()
    });
    let warnings: BTreeMap<String, String> =
        serde_json::from_str(&warnings.unwrap_or_default()).unwrap_or_default();
    for (cause, text) in warnings {
        let warning = ConsumerWarning { cause, text };
        if !one.warnings.contains(&warning) {
            one.warnings.push(warning);
        }
    }
}

async fn add_error(
    inbox: &dyn InboxAdmin,
    one: &mut ConsumerOverview,
) -> Result<(), InboxAdminError> {
    let failing = inbox.messages(&one.consumer, InboxQuery::Failing { limit: SAMPLED });
    let failing = unless_withheld(failing.await)?.into_iter();
    let queued = failing.filter(|message| message.state != MessageState::Dead);
    if let Some(first) = queued.min_by_key(|message| message.state) {
        (one.error, one.error_topic, one.error_type) = (first.error, first.topic, first.event_type);
    }
    Ok(())
}

fn unless_withheld<T>(read: Result<Vec<T>, InboxAdminError>) -> Result<Vec<T>, InboxAdminError> {
    match read {
        Err(InboxAdminError::Missing(_) | InboxAdminError::Denied(_)) => Ok(Vec::new()),
        read => read,
    }
}

/// Completes the consumers' own reports. A process that has just started has sent none yet. Without
/// a broker the queue is the whole backlog, and a stopped process's figures would outlast it.
pub fn complete_standings(
    standings: &mut Vec<ConsumerStatus>,
    runs: &[RunRow],
    queues: &[ConsumerQueue],
) {
    for (name, has_just_started, reads_only_queue) in runs {
        let Some(status) = standings.iter_mut().find(|one| one.consumer == *name) else {
            continue;
        };
        if *has_just_started {
            status.silent_seconds = None;
        }
        let is_fed = |queue: &ConsumerQueue| queue.consumer == *name && queue.has_destination;
        if *reads_only_queue && queues.iter().any(is_fed) {
            (status.waiting, status.behind_seconds) = (None, None);
        }
    }
    ConsumerQueue::add_to_standings(queues, standings);
}

/// Adds the enqueue time of each queue's oldest message to those that processes have reported.
pub fn with_oldest(
    mut times: Vec<(String, Time)>,
    queues: Vec<ConsumerQueue>,
) -> Vec<(String, Time)> {
    let oldest = |queue: ConsumerQueue| Some((queue.consumer, queue.oldest_at?));
    times.extend(queues.into_iter().filter_map(oldest));
    times.sort_unstable();
    times.dedup();
    times
}

/// Returns whether an exact count of the blocked keys needs a scan, because the figures are missing
/// or have reached their bound.
pub fn must_count_blocked_keys(queues: &[ConsumerQueue]) -> bool {
    queues.is_empty() || queues.iter().any(|queue| queue.blocked_keys >= COUNTED_MAX)
}
