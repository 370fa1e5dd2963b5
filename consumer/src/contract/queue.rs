//! Polls the inbox's queue, and passes the messages whose turn has come to the [`Scheduler`].
//!
//! [`Scheduler`]: crate::jobs::scheduler::Scheduler

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{DeferredMessage, Inbox};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::traffic::Traffic;
use crate::jobs::job::{Job, Origin};
use crate::state::outages::{INBOX, Outages};
use crate::state::{End, State};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::contract::due";

/// The longest time between two polls, which renew leases of 5 s.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The longest during a shutdown, which releases each lane that has ended.
const STOPPING_INTERVAL: Duration = Duration::from_millis(200);

/// The least time after a poll that returned little, so that backoffs and notifications share one.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// How long a shutdown waits for a poll, whose leases could otherwise outlive their release.
const STOP_POLL_MAX: Duration = Duration::from_millis(500);

/// Fetches until `stop`, and then renews the leases of running jobs until the workers have `ended`.
pub(crate) async fn run<I: Inbox>(
    state: Arc<State<I>>,
    stop: CancellationToken,
    ended: CancellationToken,
) -> End {
    let mut queue = Queue {
        outages: Outages::new(state.clone(), ended.clone()),
        stop,
        is_stopping: false,
        state,
        traffic: Traffic::default(),
        unhandled: BTreeSet::new(),
    };
    let stopped = || async {
        ended.cancelled().await;
        sleep(STOP_POLL_MAX).await;
    };
    while !ended.is_cancelled() {
        let polled = Instant::now();
        let due = tokio::select! {
            due = queue.poll(polled) => due,
            () = stopped() => Err(End::Stop),
        };
        match due {
            Ok(due) => drop(ended.run_until_cancelled(queue.wait(polled, due)).await),
            Err(end) => return end,
        }
    }
    End::Stop
}

/// Hands the lanes of a process that has stopped to the others.
pub(crate) async fn release<I: Inbox>(state: &State<I>, deadline: Instant) {
    // The leases expire by themselves too.
    let _ = timeout_at(deadline, state.fetch("", 0, 1)).await;
}

struct Queue<I: Inbox> {
    state: Arc<State<I>>,
    outages: Outages<I>,
    stop: CancellationToken,
    /// The last poll began during a shutdown.
    is_stopping: bool,
    traffic: Traffic,
    /// Topics without a handler that were logged.
    unhandled: BTreeSet<String>,
}

impl<I: Inbox> Queue<I> {
    /// Polls once. Returns when to poll again, given that there is room then.
    async fn poll(&mut self, now: Instant) -> Result<Instant, End> {
        let state = self.state.clone();
        let process = &state.process;
        process.wakeups.times().retain(|time| *time > now);
        process.unavailable.expire(&state.notices);
        self.is_stopping = self.stop.is_cancelled();
        state.give_back(self.is_stopping);
        let (held, asked) = (process.scheduler.held(), process.scheduler.room());
        let room = if self.is_stopping { 0 } else { asked.rows };
        let rows = match state.fetch(&held, room, asked.lane_rows).await {
            Ok(rows) => rows,
            // The call also fails if handlers hold every connection of the pool.
            Err(error) if state.probe().await.is_ok() => {
                self.outages.end(INBOX);
                let consumer = state.consumer();
                tracing::warn!(
                    target: LOGGER,
                    consumer, error, "failed to fetch from the inbox's queue"
                );
                self.outages.pause(POLL_INTERVAL).await?;
                return Ok(now);
            }
            Err(error) => return self.outages.wait(INBOX, error).await.map(|()| now),
        };
        self.outages.end(INBOX);
        let lease = (!state.settings.transactional).then_some(process.lease.renew(now));
        let (count, now) = (rows.len(), Instant::now());
        self.add(rows, lease);
        process.polled.notify_one();
        if count > 0 {
            self.traffic.record(now);
        }
        let wait = if room == 0 || state.schema.suggests_backlog(count, room) {
            Duration::ZERO
        } else if state.has_broker || process.wakeups.is_listening() {
            POLL_INTERVAL
        } else {
            self.traffic.pause(now)
        };
        Ok(now + wait)
    }

    /// Waits for the poll after the one that began at `polled`.
    async fn wait(&self, polled: Instant, due: Instant) {
        let (process, soon) = (&self.state.process, polled + POLL_INTERVAL_MIN);
        let renewal = polled + POLL_INTERVAL;
        let give_back = process.scheduler.next_give_back(polled).unwrap_or(renewal);
        loop {
            let (room, mut next) = (process.scheduler.room(), give_back.clamp(soon, renewal));
            if self.is_stopping {
                next = next.min(polled + STOPPING_INTERVAL);
            } else if room.rows > 0 {
                let wakeup = match room.is_urgent {
                    true => Some(soon),
                    false => process.wakeups.times().first().copied(),
                };
                next = next.min(due).min(wakeup.unwrap_or(next).max(soon));
            }
            if next <= Instant::now() {
                return;
            }
            tokio::select! {
                () = process.scheduler.turned.notified() => {}
                () = process.wakeups.added.notified() => {}
                () = self.stop.cancelled(), if !self.is_stopping => return,
                () = sleep_until(next) => return,
            }
        }
    }

    fn add(&mut self, rows: Vec<DeferredMessage>, lease: Option<CancellationToken>) {
        let (mut jobs, mut left) = (Vec::with_capacity(rows.len()), None);
        for row in rows {
            let job = Job::deferred(row, &self.state.patterns, lease.clone());
            match left != Some(job.lane) && self.accepts(&job) {
                true => jobs.push(job),
                false => left = Some(job.lane),
            }
        }
        self.state.process.scheduler.add(jobs);
    }

    /// A message that has no handler here is postponed, or else left as it is.
    fn accepts(&mut self, job: &Job) -> bool {
        if !matches!(job.origin, Origin::Unhandled { .. }) {
            return true;
        }
        let topic = &*job.record.partition.topic;
        if self.state.has_broker && self.unhandled.insert(topic.to_owned()) {
            tracing::error!(
                target: LOGGER,
                consumer = self.state.consumer(),
                topic,
                "no handler for the topic of a deferred message, so its key waits. Hint: add one"
            );
        }
        self.state.schema.can_postpone()
    }
}
