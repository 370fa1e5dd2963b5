//! Polls the inbox's queue, and passes the messages whose turn has come to the [`Scheduler`].
//!
//! [`Scheduler`]: crate::jobs::scheduler::Lanes

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{DeferredMessage, Inbox};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::jobs::job::{Job, Origin};
use crate::jobs::reference::lane_of;
use crate::jobs::scheduler::Load;
use crate::limits;
use crate::state::outages::{INBOX, Outages};
use crate::state::{End, State};
use crate::transaction::with_timeout;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::contract::due";

/// The longest time between two polls, which renew leases of 5 s.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The longest while a consumer without a broker has room.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);

/// The least time after a poll that returned little, so that many short backoffs share one.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// How long a shutdown waits for a poll, whose leases could otherwise outlive their release.
const STOP_POLL_MAX: Duration = Duration::from_millis(500);

/// The bounds of the capacity, in messages.
const HELD_MIN: usize = 256;
const HELD_MAX: usize = 4_096;

/// No messages are fetched above this.
const HELD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Polls until `stop`.
pub(crate) async fn run<I: Inbox>(state: Arc<State<I>>, stop: CancellationToken) -> End {
    let (workers, batch) = (state.settings.workers, state.settings.batch);
    let mut queue = Queue {
        capacity: match state.applier.forms_batches() {
            true => (2 * workers * batch).clamp(HELD_MIN, HELD_MAX),
            false => HELD_MIN,
        },
        outages: Outages::new(state.clone(), stop.clone()),
        state,
        returned_at: Instant::now(),
        unhandled: BTreeSet::new(),
    };
    let stopped = || async {
        stop.cancelled().await;
        sleep(STOP_POLL_MAX).await;
    };
    while !stop.is_cancelled() {
        let polled = Instant::now();
        let due = tokio::select! {
            due = queue.poll(polled) => due,
            () = stopped() => Err(End::Stop),
        };
        match due {
            Ok(due) => drop(stop.run_until_cancelled(queue.wait(polled, due)).await),
            Err(end) => return end,
        }
    }
    End::Stop
}

/// Hands the lanes of a process that has stopped to the others.
pub(crate) async fn release<I: Inbox>(state: &State<I>) {
    if state.process.has_queue() {
        let (contract, run) = (state.contract(), state.process.run);
        // The leases expire by themselves too.
        let released = contract.fetch_queue(state.consumer(), run, "", 0);
        let _ = timeout(limits::STOP_COMMIT_MAX, released).await;
    }
}

/// Returns how many messages to ask for.
fn room(load: Load, capacity: usize, workers: usize) -> usize {
    if load.bytes > HELD_BYTES_MAX {
        0
    } else if load.jobs <= capacity / 2 {
        capacity - load.jobs
    } else if load.lanes < workers {
        // A few slow keys must not keep the other keys from idle workers.
        capacity / 2
    } else {
        0
    }
}

struct Queue<I: Inbox> {
    state: Arc<State<I>>,
    outages: Outages<I>,
    capacity: usize,
    /// When a poll last returned messages.
    returned_at: Instant,
    /// Topics without a handler that were logged.
    unhandled: BTreeSet<String>,
}

impl<I: Inbox> Queue<I> {
    fn room(&self, load: Load) -> usize {
        room(load, self.capacity, self.state.settings.workers)
    }

    /// Polls once. Returns when to poll again, given that there is room then.
    async fn poll(&mut self, now: Instant) -> Result<Instant, End> {
        let state = self.state.clone();
        let process = &state.process;
        process.wakeups.times().retain(|time| *time > now);
        process.unavailable.expire(&state.notices);
        let room = self.room(process.scheduler.load());
        let rows = match self.fetch(room).await {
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
        let (count, now) = (rows.len(), Instant::now());
        self.add(rows);
        process.polled.notify_one();
        if count > 0 {
            self.returned_at = now;
        }
        // `inbox_due` also returns the messages that are held.
        let wait = if room == 0 || process.has_queue() && count * 4 >= room {
            Duration::ZERO
        } else if state.has_broker {
            POLL_INTERVAL
        } else {
            ((now - self.returned_at) / 8).clamp(POLL_INTERVAL_MIN, IDLE_INTERVAL)
        };
        Ok(now + wait)
    }

    async fn fetch(&self, room: usize) -> Result<Vec<DeferredMessage>, String> {
        let (contract, consumer) = (self.state.contract(), self.state.consumer());
        let process = &self.state.process;
        let held = process.scheduler.held();
        match (process.has_queue(), room) {
            (true, _) => {
                let rows = contract.fetch_queue(consumer, process.run, &held, room as u32);
                let missing =
                    "inbox_fetch, or the privilege on it, is gone. Hint: run outbox migrate";
                with_timeout("fetch", rows)
                    .await?
                    .ok_or_else(|| missing.to_owned())
            }
            (false, 0) => Ok(Vec::new()),
            (false, _) => with_timeout("fetch", contract.due(consumer)).await,
        }
    }

    /// Waits for the poll after the one that began at `polled`.
    async fn wait(&self, polled: Instant, due: Instant) {
        let (process, soon) = (&self.state.process, polled + POLL_INTERVAL_MIN);
        loop {
            let (load, mut next) = (process.scheduler.load(), polled + POLL_INTERVAL);
            if self.room(load) > 0 {
                let wakeup = match load.has_finished && load.lanes < self.state.settings.workers {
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
                () = sleep_until(next) => return,
            }
        }
    }

    fn add(&mut self, rows: Vec<DeferredMessage>) {
        let mut rows = rows.into_iter().peekable();
        while let Some(first) = rows.peek() {
            let lane = lane_of(&first.reference).to_owned();
            let own = std::iter::from_fn(|| rows.next_if(|row| lane_of(&row.reference) == lane));
            let own: Vec<_> = own.collect();
            let jobs: VecDeque<Job> = own.into_iter().map_while(|row| self.job(row)).collect();
            self.state.process.scheduler.add(jobs);
        }
    }

    /// Without `inbox_requeue`, a message that has no handler here is left as it is.
    fn job(&mut self, row: DeferredMessage) -> Option<Job> {
        let job = Job::deferred(row, &self.state.patterns);
        if !matches!(job.origin, Origin::Unhandled { .. }) {
            return Some(job);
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
        self.state.process.has_queue().then_some(job)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poll_asks_for_the_free_room_or_for_work_for_idle_workers() {
        let room = |lanes, jobs, bytes| {
            let load = Load {
                lanes,
                jobs,
                bytes,
                has_finished: false,
            };
            room(load, 256, 4)
        };
        assert_eq!([room(0, 0, 0), room(9, 128, 0)], [256, 128]);
        assert_eq!([room(4, 129, 0), room(3, 256, 0)], [0, 128]);
        assert_eq!(room(1, 9, HELD_BYTES_MAX + 1), 0);
    }
}
