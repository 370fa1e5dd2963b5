//! Gives each of a sequence of jobs an outcome: applied, skipped, deferred or dead-lettered.

mod deferral;

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chrono::Utc;
use outbox_core::Inbox;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::attempt::{Attempt, Begun, Failed, Slot, attempt};
use super::verdict::Verdict;
use crate::backoff::outage_pause;
use crate::handler::Postponement;
use crate::jobs::job::{Failure, Job, Origin};
use crate::monitoring::unavailable::DEPENDENCY;
use crate::reader::buffer::BufferReceiver;
use crate::settings::DeadPolicy;
use crate::state::outages::{INBOX, Outages};
use crate::state::{End, State};
use deferral::Reason;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::contract::runner";

/// The longest wait in memory. A later instant could overflow.
const WAIT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Applies what comes from the broker through `buffer` until `stop`.
pub(crate) async fn work<I: Inbox>(
    state: Arc<State<I>>,
    buffer: BufferReceiver,
    stop: CancellationToken,
) -> End {
    let mut worker = Worker::new(state.clone(), stop.clone());
    worker.buffer = Some(buffer);
    while let Some(buffer) = &mut worker.buffer {
        let items = stop.run_until_cancelled(buffer.next(state.settings.batch));
        let Some(items) = items.await.filter(|items| !items.is_empty()) else {
            break;
        };
        let job = |item| Job::delivered(state.consumer(), item);
        if let Err(end) = worker.run(items.into_iter().map(job).collect()).await {
            return end;
        }
    }
    End::Stop
}

/// Applies the messages of the inbox's queue until `stop`. There are as many of these workers as
/// of the broker's, so neither kind starves the other of slots.
pub(crate) async fn work_on_lanes<I: Inbox>(state: Arc<State<I>>, stop: CancellationToken) -> End {
    let mut worker = Worker::new(state.clone(), stop.clone());
    let scheduler = &state.process.scheduler;
    while !stop.is_cancelled() {
        let Some((turn, jobs)) = scheduler.take(worker.size, |a, b| joins(&state, a, b)) else {
            worker.begun = None;
            stop.run_until_cancelled(scheduler.wait()).await;
            continue;
        };
        if let Err(end) = worker.run(jobs).await {
            return end;
        }
        scheduler.end_turn(turn, std::mem::take(&mut worker.has_progressed));
    }
    End::Stop
}

/// Returns whether `job` may be in the transaction of `first`.
fn joins<I: Inbox>(state: &State<I>, first: &Job, job: &Job) -> bool {
    let fits = |job: &Job| match job.origin {
        Origin::Broker(_) => !job.nears_delivery_limit(),
        Origin::Deferred { attempts, alone } => {
            attempts == 0 && !alone && job.failures == 0 && state.process.has_queue()
        }
        Origin::Unreadable { .. } | Origin::Unhandled { .. } => false,
    };
    state.applier.may_share(first.handler, job.handler) && fits(first) && fits(job)
}

struct Worker<I: Inbox> {
    state: Arc<State<I>>,
    stop: CancellationToken,
    /// Where its jobs come from, unless they come from the lanes.
    buffer: Option<BufferReceiver>,
    /// Jobs in the next transaction: one after a failure, and twice as many after a success.
    size: usize,
    begun: Option<Begun<I::Tx>>,
    outages: Outages<I>,
    /// Lanes whose remaining jobs must wait in the database, because an earlier one does.
    waiting: HashSet<String>,
    /// Whether a job was applied or dead-lettered.
    has_progressed: bool,
}

impl<I: Inbox> Worker<I> {
    fn new(state: Arc<State<I>>, stop: CancellationToken) -> Self {
        Self {
            // A handler of single records that always fails, or commits, never gets a batch.
            size: match state.applier.shares && !state.applier.takes_batches() {
                true => 1,
                false => state.settings.batch,
            },
            outages: Outages::new(state.clone(), stop.clone()),
            state,
            stop,
            buffer: None,
            begun: None,
            waiting: HashSet::new(),
            has_progressed: false,
        }
    }

    /// Works through `jobs` in order.
    async fn run(&mut self, mut jobs: VecDeque<Job>) -> Result<(), End> {
        while let Some(first) = jobs.front() {
            if self.stop.is_cancelled() {
                return Err(End::Stop);
            }
            match &first.origin {
                Origin::Unreadable { error, .. } => {
                    let failure = Failure::permanent(error.clone());
                    self.defer(&mut jobs, 0, Reason::Failed(&failure)).await?;
                }
                Origin::Unhandled { .. } => self.unhandled(&mut jobs).await?,
                _ if first.nears_delivery_limit() => self.defer(&mut jobs, 0, Reason::Turn).await?,
                _ => self.step(&mut jobs).await?,
            }
            if !self.waiting.is_empty() {
                jobs.retain(|job| !self.waiting.contains(job.lane()));
                for lane in self.waiting.drain() {
                    self.state.process.scheduler.drop_followers(&lane);
                }
            }
        }
        Ok(())
    }

    /// Makes one attempt at the first jobs, and removes those that then have an outcome.
    async fn step(&mut self, jobs: &mut VecDeque<Job>) -> Result<(), End> {
        let state = self.state.clone();
        let others = jobs.iter().take(self.size).skip(1);
        let mut size = 1 + others
            .take_while(|job| joins(&state, &jobs[0], job))
            .count();
        if let Some(pacer) = &state.pacer {
            let wait;
            (size, wait) = pacer.turn(size);
            self.outages.pause(wait).await?;
        }
        let is_followed = size < jobs.len()
            || match &self.buffer {
                Some(buffer) => buffer.has_more(),
                None => state.process.scheduler.has_ready(),
            };
        let alone = jobs[0].runs_alone();
        let more = is_followed && !alone && state.pacer.is_none();
        let slot = match self.begun.take().filter(|_| !alone) {
            Some(begun) => Slot::Begun(begun),
            None => {
                let slot = state.process.slot(alone);
                Slot::Free(self.stop.run_until_cancelled(slot).await.ok_or(End::Stop)?)
            }
        };
        match attempt(&state, &mut jobs.make_contiguous()[..size], slot, more).await {
            Attempt::Committed(verdicts, next) => {
                self.begun = next;
                self.outages.end_all();
                self.committed(jobs, &verdicts).await
            }
            Attempt::NotStarted(error) => self.outages.wait(INBOX, error).await,
            Attempt::Failed(failed) => self.failed(jobs, size, failed).await,
        }
    }

    async fn committed(
        &mut self,
        jobs: &mut VecDeque<Job>,
        verdicts: &[Verdict],
    ) -> Result<(), End> {
        let state = self.state.clone();
        let applied = jobs
            .iter()
            .zip(verdicts)
            .filter(|(_, v)| **v == Verdict::Apply);
        let applied = applied.map(|(job, _)| job);
        let oldest = applied.clone().map(|job| job.record.timestamp).min();
        state.metrics.committed(verdicts.len(), oldest);
        let count = applied.clone().count();
        state.metrics.applied.increment(count as u64);
        let ids = applied.map(|job| job.id);
        state.process.unavailable.applied(ids, &state.notices);
        self.has_progressed |= count > 0;
        if !verdicts.contains(&Verdict::Defer) {
            self.size = (self.size * 2).min(state.settings.batch);
        }
        for &verdict in verdicts {
            match (verdict, jobs[0].suspected_commit.take()) {
                (Verdict::Apply, _) => self.finish(jobs, 0),
                (Verdict::Defer, _) => self.defer(jobs, 0, Reason::Turn).await?,
                (Verdict::DeadLettered, _) => {
                    let (consumer, id) = (state.consumer(), jobs[0].id);
                    tracing::info!(
                        target: LOGGER,
                        consumer, "skipping message {id}: it was dead-lettered"
                    );
                    self.skip(jobs);
                }
                // It may also just wait for its turn, so it must use no attempt.
                (_, Some(failure)) if self.buffer.is_none() && state.process.has_queue() => {
                    let reason = Reason::Delayed(&failure, Duration::ZERO);
                    self.defer(jobs, 0, reason).await?;
                }
                (_, Some(failure)) => self.defer(jobs, 0, Reason::Failed(&failure)).await?,
                (Verdict::Waiting, None) if self.buffer.is_none() => {
                    let job = jobs.pop_front();
                    self.waiting.extend(job.map(|job| job.lane().to_owned()));
                }
                (Verdict::Duplicate | Verdict::Waiting, None) => self.skip(jobs),
            }
        }
        Ok(())
    }

    async fn failed(
        &mut self,
        jobs: &mut VecDeque<Job>,
        size: usize,
        failed: Failed,
    ) -> Result<(), End> {
        let (state, failure) = (self.state.clone(), Arc::new(failed.failure));
        for &at in &failed.claimed {
            jobs[at].suspected_commit = failure.ticket.is_some().then(|| failure.clone());
        }
        if failed.has_ended {
            self.size = 1;
            return self
                .defer_all(jobs, &failed.claimed, Reason::Failed(&failure))
                .await;
        }
        if let Err(error) = state.probe().await {
            for &at in &failed.claimed {
                let (consumer, id) = (state.consumer(), jobs[at].id);
                tracing::warn!(
                    target: LOGGER,
                    consumer,
                    error = failure.error,
                    "message {id} used no attempt"
                );
            }
            return self.outages.wait(INBOX, error).await;
        }
        // A later call is postponed after those before it have committed, to keep a key's order.
        if let Some(postponement) = failed.postponement
            && let Some(call) = failed.first_call
        {
            self.outages.end(INBOX);
            let call = &failed.claimed[..call];
            // Without `inbox_requeue`, checking a suspected commit uses an attempt. The next claim
            // would do that whenever `inbox_due` has the row locked.
            if failed.is_rolled_back && !state.process.has_queue() {
                call.iter().for_each(|&at| jobs[at].suspected_commit = None);
            }
            return self.postpone(jobs, call, &failure, postponement).await;
        }
        self.outages.end_all();
        if size > 1 {
            state.metrics.batches_split.increment(1);
        }
        let Some(at) = failed.culprit else {
            tracing::debug!(
                target: LOGGER,
                size, error = failure.error, "batch failed; splitting it"
            );
            self.size = failed.after.unwrap_or(size / 2).clamp(1, size - 1);
            return Ok(());
        };
        self.size = 1;
        match state.settings.on_dead {
            DeadPolicy::Skip => self.defer(jobs, at, Reason::Failed(&failure)).await,
            DeadPolicy::Stop => self.retry_in_memory(jobs, at, &failure).await,
        }
    }

    /// Makes the jobs of one `call` wait without using an attempt.
    async fn postpone(
        &mut self,
        jobs: &mut VecDeque<Job>,
        call: &[usize],
        failure: &Failure,
        postponement: Postponement,
    ) -> Result<(), End> {
        let state = self.state.clone();
        state.postponed(call.len(), postponement, &failure.error);
        let stays_at_broker = self.buffer.is_some() && state.settings.on_dead == DeadPolicy::Stop;
        let in_memory = stays_at_broker || !state.process.has_queue();
        let has_room = state.process.scheduler.load().jobs < state.settings.max_pending;
        let holds_worker = self.buffer.is_some() && in_memory && (stays_at_broker || !has_room);
        let first = &mut jobs[call[0]];
        if postponement == Postponement::Unavailable {
            if holds_worker {
                return self.outages.wait(DEPENDENCY, failure.error.clone()).await;
            }
            first.pauses = first.pauses.saturating_add(1);
            let unavailable = &state.process.unavailable;
            unavailable.failed(first.id, &failure.error, &state.notices);
        }
        if in_memory {
            let delay = postponement.delay().unwrap_or(outage_pause(first.pauses));
            return match self.buffer.is_some() && !holds_worker {
                true => self.move_to_lanes(jobs, call, delay).await,
                false => self.wait_in_memory(jobs, call[0], delay).await,
            };
        }
        self.defer_all(jobs, call, Reason::Postponed(failure, postponement))
            .await
    }

    /// [`DeadPolicy::Stop`] leaves the record where it is, so that the next run starts with it.
    async fn retry_in_memory(
        &mut self,
        jobs: &mut VecDeque<Job>,
        at: usize,
        failure: &Failure,
    ) -> Result<(), End> {
        let job = &mut jobs[at];
        let (attempts, delay) = (job.attempt(), self.backoff(job, failure));
        let Some(delay) = delay else {
            return Err(self.state.stop_at(&job.record, attempts, &failure.error));
        };
        job.failures += 1;
        self.state
            .retrying(&job.record, attempts, delay, &failure.error);
        self.wait_in_memory(jobs, at, delay).await
    }

    /// Frees a broker's worker without `inbox_requeue`. `inbox_defer` stores the jobs as if they had
    /// not run, which holds their keys, and their delay passes in memory.
    async fn move_to_lanes(
        &mut self,
        jobs: &mut VecDeque<Job>,
        call: &[usize],
        delay: Duration,
    ) -> Result<(), End> {
        let not_before = Instant::now() + delay.min(WAIT_MAX);
        for (removed, at) in call.iter().enumerate() {
            let job = jobs[at - removed].deferred_until(not_before);
            self.defer(jobs, at - removed, Reason::Turn).await?;
            self.state.process.scheduler.add(VecDeque::from([job]));
        }
        Ok(())
    }

    /// A broker's job holds its worker meanwhile. Any other holds only its lane.
    async fn wait_in_memory(
        &mut self,
        jobs: &mut VecDeque<Job>,
        at: usize,
        delay: Duration,
    ) -> Result<(), End> {
        if self.buffer.is_some() {
            return self.stall(delay).await;
        }
        jobs[at].not_before = Some(Instant::now() + delay.min(WAIT_MAX));
        self.state.process.scheduler.put_back(std::mem::take(jobs));
        Ok(())
    }

    fn backoff(&self, job: &mut Job, failure: &Failure) -> Option<Duration> {
        let since = *job.failing_since.get_or_insert_with(Utc::now);
        let delay = self.state.backoff(job.attempt(), since);
        delay.filter(|_| !failure.is_permanent)
    }

    /// Pauses, and lets the reader continue without this worker.
    async fn stall(&mut self, time: Duration) -> Result<(), End> {
        let _stalled = self.buffer.as_ref().map(BufferReceiver::stall);
        self.outages.pause(time).await
    }

    fn skip(&self, jobs: &mut VecDeque<Job>) {
        if jobs[0].attempts().is_none() {
            self.state.metrics.duplicates.increment(1);
        }
        self.finish(jobs, 0);
    }

    /// Removes a job, and lets the reader acknowledge it.
    fn finish(&self, jobs: &mut VecDeque<Job>, at: usize) {
        let Some(job) = jobs.remove(at) else { return };
        if let Origin::Broker(progress) = &job.origin {
            self.state.acks.finish(progress, job.record.offset);
        }
        self.state.finished.fetch_add(1, Ordering::Relaxed);
    }
}
