//! Sends this process's heartbeats and progress reports to the inbox's database, and prunes the
//! inbox. `outbox status` shows the reports, and relays monitor them.
//!
//! The reader knows the backlog, and the workers count what they have applied. A separate task
//! writes the report, so that neither waits for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use outbox_core::{ConsumerReport, Inbox, InboxHeartbeat};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::backoff::outage_pause;
use crate::limits;
use crate::reader::status::ReaderStatus;
use crate::settings::DeadPolicy;
use crate::state::outages::{INBOX, Outages};
use crate::state::{End, State};
use crate::transaction::describe;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::reporter";

const PRUNE_INTERVAL: Duration = Duration::from_secs(600);

/// The longest time between the heartbeats of a paused consumer, which learns of a resume from them.
const PAUSED_INTERVAL: Duration = Duration::from_secs(1);

/// Dropping it loses one report at most.
pub(crate) struct Maintenance<I: Inbox> {
    state: Arc<State<I>>,
    status: watch::Sender<ReaderStatus>,
    rates: Rates,
    /// The last report failed, and that was logged.
    is_failing: bool,
}

impl<I: Inbox> Maintenance<I> {
    pub(crate) fn new(state: Arc<State<I>>, status: watch::Sender<ReaderStatus>) -> Self {
        Self {
            state,
            status,
            rates: Rates::new(),
            is_failing: false,
        }
    }

    /// Reports each status of the reader to an inbox without the contract's functions.
    pub(crate) async fn send_reports(mut self) {
        let (state, mut statuses) = (self.state.clone(), self.status.subscribe());
        while statuses.changed().await.is_ok() {
            let status = *statuses.borrow_and_update();
            if status.has_fetched || status.waits_since.is_some() {
                let finished = state.finished.load(Ordering::Relaxed);
                let report = self.rates.report(status, finished);
                let (inbox, instance) = (&state.applier.inbox, &state.settings.instance);
                let sent = inbox.report(state.consumer(), instance, &report);
                match timeout(limits::REPORT_INTERVAL, sent).await {
                    Ok(sent) => self.log(sent.map_err(describe)),
                    Err(_) => tracing::debug!(
                        target: LOGGER,
                        "timed out writing a progress report"
                    ),
                }
            }
        }
    }

    /// Records that the process starts. Waits for the database.
    pub(crate) async fn start(&self, stop: &CancellationToken) -> Result<(), End> {
        let mut outages = Outages::new(self.state.clone(), stop.clone());
        loop {
            let sent = stop.run_until_cancelled(heartbeat(&self.state, "start", 0));
            match sent.await.ok_or(End::Stop)? {
                Ok(()) => break,
                Err(error) => outages.wait(INBOX, error).await?,
            }
        }
        outages.end(INBOX);
        Ok(())
    }

    /// Sends a heartbeat for each status of the reader, and also while the reader waits for its
    /// source.
    pub(crate) async fn send_heartbeats(mut self) {
        let (state, mut statuses) = (self.state.clone(), self.status.subscribe());
        let silence_max = state.settings.report_interval.mul_f32(1.5);
        loop {
            let is_paused = state.activity.is_paused();
            let silence = if is_paused {
                PAUSED_INTERVAL.min(silence_max)
            } else {
                silence_max
            };
            let _ = timeout(silence, statuses.changed()).await;
            let mut status = *statuses.borrow_and_update();
            let oldest = state.process.scheduler.waits_since();
            status.waits_since = status.waits_since.into_iter().chain(oldest).min();
            let finished = state.finished.load(Ordering::Relaxed);
            let is_idle = !status.is_busy && state.process.scheduler.is_empty();
            let has_progressed = finished > self.rates.finished || is_idle || is_paused;
            let event = match status.has_fetched && has_progressed {
                true => "progress",
                false => "alive",
            };
            let report = self.rates.report(status, finished);
            let report = status.has_fetched.then_some(&report);
            let mut sent = send(&state, event, status.lost, report, true).await;
            self.log(sent.clone());
            // Without heartbeats, other processes would take this one for crashed.
            if sent.is_err() {
                sent = send(&state, event, status.lost, None, false).await;
            }
            if sent.is_ok() {
                self.status.send_if_modified(|now| {
                    now.lost -= status.lost;
                    false
                });
            }
        }
    }

    fn log(&mut self, sent: Result<(), String>) {
        let consumer = self.state.consumer();
        match &sent {
            Ok(()) => {}
            Err(error) if self.is_failing => {
                tracing::debug!(
                    target: LOGGER,
                    consumer, error, "failed to write a progress report"
                );
            }
            Err(error) => tracing::warn!(
                target: LOGGER,
                consumer,
                error,
                "failed to report consumer progress; `outbox status` cannot show it"
            ),
        }
        self.is_failing = sent.is_err();
    }
}

/// Sends an event of the start or the shutdown, which a rejected report must not prevent.
async fn heartbeat<I: Inbox>(state: &State<I>, event: &str, lost: u64) -> Result<(), String> {
    match send(state, event, lost, None, true).await {
        Err(_) if state.runs().is_some() => send(state, event, lost, None, false).await,
        sent => sent,
    }
}

async fn send<I: Inbox>(
    state: &State<I>,
    event: &str,
    lost: u64,
    report: Option<&ConsumerReport>,
    with_activity: bool,
) -> Result<(), String> {
    let heartbeat = InboxHeartbeat {
        consumer: state.consumer(),
        instance: &state.settings.instance,
        event,
        lost,
        report,
    };
    let has_crashed = state.heartbeat(heartbeat, with_activity).await?;
    // The search for a message that kills the process ends with a dead letter.
    let careful = has_crashed && state.settings.on_dead != DeadPolicy::Stop;
    state.process.careful.store(careful, Ordering::Relaxed);
    Ok(())
}

/// Takes the reader's part in health and reports for a consumer without a broker. The database
/// adds what waits in the queue.
pub(crate) async fn report_without_broker<I: Inbox>(
    state: Arc<State<I>>,
    status: watch::Sender<ReaderStatus>,
) {
    state.process.polled.notified().await;
    state.health.set_broker(true, true);
    sleep(limits::COMMIT_INTERVAL).await;
    loop {
        status.send_modify(|status| status.has_fetched = true);
        sleep(state.settings.report_interval).await;
    }
}

/// Records that a shutdown has begun, so that a kill during it counts against no message.
pub(crate) async fn stopping<I: Inbox>(state: Arc<State<I>>) {
    let mut failures = 0;
    while state.runs().is_some() && heartbeat(&state, "stopping", 0).await.is_err() {
        failures += 1;
        sleep(outage_pause(failures)).await;
    }
}

/// Records a graceful shutdown. Without it, the next start counts as one after a crash.
pub(crate) async fn stop<I: Inbox>(state: &State<I>, lost: u64, deadline: Instant) {
    let sent = timeout_at(deadline, heartbeat(state, "stop", lost)).await;
    if let Err(error) = sent.unwrap_or_else(|elapsed| Err(elapsed.to_string())) {
        let consumer = state.consumer();
        tracing::warn!(target: LOGGER, consumer, error, "failed to record the shutdown");
    }
}

/// Prunes inbox rows that are older than `age`, now and at intervals.
pub(crate) async fn prune<I: Inbox>(state: Arc<State<I>>, age: Duration) {
    let consumer = state.consumer();
    loop {
        if let Err(error) = state.contract().prune_consumer(consumer, age).await {
            tracing::warn!(target: LOGGER, consumer, %error, "failed to prune the inbox");
        }
        sleep(PRUNE_INTERVAL).await;
    }
}

/// The counts at the last report.
struct Rates {
    at: Instant,
    finished: u64,
    waiting: Option<u64>,
}

impl Rates {
    fn new() -> Self {
        Self {
            at: Instant::now(),
            finished: 0,
            waiting: None,
        }
    }

    fn report(&mut self, status: ReaderStatus, finished: u64) -> ConsumerReport {
        let seconds = self.at.elapsed().as_secs_f64().max(0.001);
        // Rounded to one decimal.
        let rate = |count: f64| Some((count.max(0.0) / seconds * 10.0).round() / 10.0);
        let applied = finished.saturating_sub(self.finished) as f64;
        let more = self.waiting.zip(status.waiting);
        let arrived = more.and_then(|(before, now)| rate(applied + now as f64 - before as f64));
        *self = Self {
            at: Instant::now(),
            finished,
            waiting: status.waiting,
        };
        ConsumerReport {
            waits_since: status.waits_since,
            waiting: status.waiting,
            applied_per_second: rate(applied),
            arrived_per_second: arrived,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_has_come_is_what_was_applied_and_what_waits_more_than_before() {
        let mut rates = Rates::new();
        let status = |waiting| ReaderStatus {
            waiting: Some(waiting),
            ..ReaderStatus::default()
        };
        tokio::time::advance(Duration::from_secs(10)).await;
        let first = rates.report(status(1_000), 500);
        assert_eq!(
            (first.applied_per_second, first.arrived_per_second),
            (Some(50.0), None)
        );
        tokio::time::advance(Duration::from_secs(10)).await;
        let second = rates.report(status(800), 800);
        assert_eq!(second.applied_per_second, Some(30.0));
        assert_eq!(second.arrived_per_second, Some(10.0));
    }
}
