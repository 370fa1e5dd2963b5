//! One worker: takes batches from its queue and applies them, in order, until told to stop.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{Inbox, Pacer, Rate, RetryPolicy};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::consumer::DeadPolicy;
use crate::error::ConsumerError;
use crate::limits;
use crate::metrics::Metrics;
use crate::notices::{Notice, Notices};
use crate::queue::{Item, QueueReceiver};
use crate::transaction::{Applied, Applier, Begun, Failed};

/// What the inbox is called in alerts.
const INBOX: &str = "the inbox";
/// And whatever else handlers find away.
const ELSEWHERE: &str = "a dependency of the handler";

/// What all workers of a consumer share.
pub(crate) struct Shared<I: Inbox> {
    pub(crate) applier: Applier<I>,
    pub(crate) retry: RetryPolicy,
    pub(crate) on_dead: DeadPolicy,
    pub(crate) batch_max: usize,
    pub(crate) pacer: Option<SharedPacer>,
    /// Records that were applied, skipped or given up.
    pub(crate) finished: AtomicU64,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) notices: Notices,
}

/// Says to all workers together when records may be applied.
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
    fn turn(&self, records: usize) -> (usize, Duration) {
        let mut pacer = self.pacer.lock().unwrap_or_else(PoisonError::into_inner);
        let count = records.min(pacer.burst());
        (count, pacer.grant(count, self.began.elapsed()))
    }
}

/// Why a worker ends.
enum End {
    /// It was told to stop; what it had not committed is read again.
    Stop,
    /// A record failed for good and the policy is to stop.
    Dead(ConsumerError),
}

/// Applies what comes through `queue` until `stop`.
///
/// A transaction in flight is finished; a pause is cut short; what waits in the queue is left.
pub(crate) async fn run<I: Inbox>(
    shared: Arc<Shared<I>>,
    number: usize,
    queue: QueueReceiver,
    stop: CancellationToken,
) -> Result<(), ConsumerError> {
    let size = shared.batch_max;
    let mut worker = Worker {
        notices: shared.notices.of(number),
        shared,
        queue,
        stop,
        size,
        begun: None,
        outages: BTreeMap::new(),
    };
    match worker.work().await {
        End::Stop => Ok(()),
        End::Dead(error) => Err(error),
    }
}

struct Worker<I: Inbox> {
    shared: Arc<Shared<I>>,
    queue: QueueReceiver,
    stop: CancellationToken,
    /// Records in the next transaction: small after a failure, growing again with success.
    size: usize,
    /// For what is applied next, without a pause before it.
    begun: Option<Begun<I::Tx>>,
    /// Times in a row that the inbox, or something else, could not be used.
    outages: BTreeMap<&'static str, u32>,
    notices: Notices,
}

impl<I: Inbox> Worker<I> {
    async fn work(&mut self) -> End {
        loop {
            let items = tokio::select! {
                biased;
                () = self.stop.cancelled() => return End::Stop,
                // Cancel-safe; and after a stop nobody asks for the records any more.
                items = self.queue.next(self.shared.batch_max) => items,
            };
            if items.is_empty() {
                return End::Stop;
            }
            if let Err(end) = self.apply_all(&items).await {
                return end;
            }
        }
    }

    /// Applies `items` in order, in as few transactions as possible.
    ///
    /// A batch with a failing record is rolled back and cut before it, until the record stands
    /// alone: only then does it burn attempts, so that a failure that only the batch caused (a
    /// deadlock with another one) is nobody's fault.
    async fn apply_all(&mut self, mut items: &[Item]) -> Result<(), End> {
        while !items.is_empty() {
            let mut size = self.size.min(items.len());
            if let Some(pacer) = &self.shared.pacer {
                let (turn, wait) = pacer.turn(size);
                size = turn;
                self.pause(wait).await?;
            }
            let (batch, rest) = items.split_at(size);
            // A pace may have the next ones wait.
            let more = self.shared.pacer.is_none() && (!rest.is_empty() || self.queue.has_more());
            if let [item] = batch {
                self.apply_alone(item, more).await?;
            } else {
                match self.attempt(batch, more).await? {
                    Ok(()) => {}
                    Err(Refusal { after, error, .. }) => {
                        self.shared.metrics.batches_split.increment(1);
                        tracing::debug!(size, after, %error, "batch failed; splitting it");
                        self.size = after.unwrap_or(size / 2).clamp(1, size - 1);
                        continue;
                    }
                }
            }
            self.size = (self.size * 2).min(self.shared.batch_max);
            items = rest;
        }
        Ok(())
    }

    /// Applies one record, with retries; those behind it in the queue wait.
    async fn apply_alone(&mut self, item: &Item, more: bool) -> Result<(), End> {
        let mut attempts = 0;
        let mut since = None;
        loop {
            let Err(refusal) = self.attempt(std::slice::from_ref(item), more).await? else {
                return Ok(());
            };
            attempts += 1;
            let since = *since.get_or_insert_with(Instant::now);
            let delay = match refusal.permanent {
                true => None,
                false => delay(&self.shared.retry, attempts, since),
            };
            let Some(delay) = delay else {
                return self.give_up(item, attempts, &refusal.error).await;
            };
            self.shared.metrics.retries.increment(1);
            tracing::warn!(
                consumer = self.shared.applier.consumer, place = %place(item), attempts, ?delay,
                error = refusal.error, "record failed; retrying"
            );
            let _stalled = self.queue.stall();
            self.pause(delay).await?;
        }
    }

    /// One transaction, repeated for as long as something that it needs is away. With `more` the next one follows at once.
    async fn attempt(&mut self, items: &[Item], more: bool) -> Result<Result<(), Refusal>, End> {
        loop {
            let begun = self.begun.take();
            match self.shared.applier.apply(items, begun, more).await {
                Ok((applied, next)) => {
                    self.begun = next;
                    self.recovered();
                    self.finish(items, applied);
                    return Ok(Ok(()));
                }
                Err(Failed::Record {
                    after,
                    permanent,
                    error,
                }) => {
                    self.recovered();
                    return Ok(Err(Refusal {
                        after,
                        permanent,
                        error,
                    }));
                }
                Err(Failed::Outage(error)) => self.outage(INBOX, error).await?,
                Err(Failed::Away(error)) => {
                    self.is_back(INBOX);
                    self.outage(ELSEWHERE, error).await?;
                }
            }
        }
    }

    /// A record that will not be tried again: a dead letter, or the end.
    async fn give_up(&mut self, item: &Item, attempts: u32, error: &str) -> Result<(), End> {
        let consumer = self.shared.applier.consumer.clone();
        if self.shared.on_dead == DeadPolicy::Stop {
            let error = ConsumerError::Stopped {
                consumer,
                of: item.record.partition.clone(),
                offset: item.record.offset,
                id: item.id,
                attempts,
                error: error.to_owned(),
            };
            self.notices.send(Notice::Dead(error.to_string()));
            return Err(End::Dead(error));
        }
        // Without its dead-letter row the record would be lost: whatever the inbox says, wait.
        while let Err(failed) = self.shared.applier.bury(item, attempts, error).await {
            let (Failed::Outage(why) | Failed::Away(why) | Failed::Record { error: why, .. }) =
                failed;
            self.outage(INBOX, format!("store a dead letter: {why}"))
                .await?;
        }
        self.recovered();
        self.shared.metrics.dead.increment(1);
        let text = format!(
            "consumer {consumer:?} dead-lettered {} (id {}) after {attempts} attempts: {error}",
            place(item),
            item.id
        );
        tracing::error!("{text}");
        self.notices.send(Notice::Dead(text));
        item.progress.lock().finish(item.record.offset);
        self.shared.finished.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn finish(&self, items: &[Item], applied: Applied) {
        for item in items {
            item.progress.lock().finish(item.record.offset);
        }
        let finished = items.len() as u64;
        self.shared.finished.fetch_add(finished, Ordering::Relaxed);
        let metrics = &self.shared.metrics;
        metrics.transactions.increment(1);
        metrics.applied.increment(applied.fresh as u64);
        metrics.duplicates.increment(applied.duplicates as u64);
        metrics.batch_records.record(items.len() as f64);
        if let Some(oldest) = items.iter().map(|item| item.record.timestamp).min() {
            let lag = (Utc::now() - oldest).to_std().unwrap_or_default();
            metrics.lag_seconds.record(lag.as_secs_f64());
        }
    }

    /// Backs off from a `part` that cannot be used. No attempt is burnt.
    async fn outage(&mut self, part: &'static str, error: String) -> Result<(), End> {
        let consumer = &self.shared.applier.consumer;
        let outages = self.outages.entry(part).or_default();
        *outages = outages.saturating_add(1);
        let outages = *outages;
        match part {
            INBOX => self.shared.metrics.inbox_outages.increment(1),
            _ => self.shared.metrics.retries.increment(1),
        }
        // Once is no outage: a deadlock, or a connection that the server closed while idle.
        if outages == 2 {
            tracing::error!(consumer, error, "{part} is unavailable; waiting for it");
            let text = format!("consumer {consumer:?} is waiting for {part}: {error}");
            self.notices.send(Notice::Outage(part.to_owned(), text));
        } else {
            tracing::debug!(consumer, error, outages, "{part} is unavailable");
        }
        self.pause(outage_pause(outages)).await
    }

    fn recovered(&mut self) {
        self.is_back(INBOX);
        self.is_back(ELSEWHERE);
    }

    fn is_back(&mut self, part: &'static str) {
        if self.outages.remove(part).is_some_and(|times| times >= 2) {
            let consumer = &self.shared.applier.consumer;
            tracing::info!(consumer, "{part} is available again");
            self.notices.send(Notice::Recovered(part.to_owned()));
        }
    }

    async fn pause(&mut self, time: Duration) -> Result<(), End> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(End::Stop),
            () = sleep(time) => Ok(()),
        }
    }
}

/// A record that failed, or a batch with one in it.
struct Refusal {
    after: Option<usize>,
    permanent: bool,
    error: String,
}

/// The pause after so many (≥ 1) failures to reach something, with jitter.
pub(crate) fn outage_pause(failures: u32) -> Duration {
    let policy = RetryPolicy {
        initial: Duration::from_millis(50),
        max: limits::OUTAGE_PAUSE_MAX,
        max_attempts: None,
        ..RetryPolicy::default()
    };
    policy.jittered(failures, &mut chance())
}

/// What jitter comes from.
#[cfg(not(test))]
fn chance() -> impl rand::Rng {
    rand::rng()
}

/// The same in every run, so that a test's seed repeats all of it.
#[cfg(test)]
fn chance() -> impl rand::Rng {
    <rand::rngs::StdRng as rand::SeedableRng>::seed_from_u64(1)
}

/// How long to wait after `attempts` failures, the first of them at `since`; `None` when the
/// policy is exhausted. A consumer counts `max_age` from the first failure: one that catches up
/// with old records must not give each of them a single attempt.
fn delay(policy: &RetryPolicy, attempts: u32, since: Instant) -> Option<Duration> {
    let now = Utc::now();
    let first: DateTime<Utc> = now - since.elapsed();
    let next = policy.next_attempt(attempts, first, now, &mut chance())?;
    Some((next - now).to_std().unwrap_or_default())
}

fn place(item: &Item) -> String {
    let of = &item.record.partition;
    format!(
        "{} partition {} offset {}",
        of.topic, of.partition, item.record.offset
    )
}
