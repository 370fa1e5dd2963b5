//! Takes turns at the scheduler's lanes, and acts on the verdicts of each attempt.
//!
//! - `failure`: splits, postpones or retries after a failed attempt.
//! - `deferral`: hands the jobs that were not applied over to the database.

mod deferral;
mod failure;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use outbox_core::Inbox;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::attempt::{self, Attempt, Begun};
use super::claim::{Claim, is_recorded};
use super::completer::Completer;
use super::delivery;
use super::verdict::Verdict;
use crate::jobs::job::{Job, LaneId, Origin, Reason};
use crate::reader::buffer::BufferReceiver;
use crate::state::delays::conflict_pause;
use crate::state::outages::{INBOX, Outages};
use crate::state::{End, State};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::contract::runner";

/// How long a job waits for the renewal of its lease.
const LEASE_PAUSE: Duration = Duration::from_millis(100);

/// How often the jobs of a paused consumer check whether it has resumed.
const RESUME_POLL: Duration = Duration::from_millis(500);

/// Passes what comes from the broker through `buffer` to the scheduler.
pub(crate) async fn feed<I: Inbox>(state: Arc<State<I>>, mut buffer: BufferReceiver) {
    while let Some(items) = buffer.next_held().await {
        let job = |(item, hold)| Job::delivered(state.consumer(), item, hold);
        state
            .process
            .scheduler
            .add(items.into_iter().map(job).collect());
    }
}

/// Applies jobs until `stop`. Handlers without a transaction have a `completer`.
pub(crate) async fn work<I: Inbox>(
    state: Arc<State<I>>,
    completer: Option<Completer>,
    stop: CancellationToken,
) -> End {
    let mut worker = Worker {
        size: first_size(&state),
        outages: Outages::new(state.clone(), stop.clone()),
        state: state.clone(),
        stop: stop.clone(),
        completer,
        jobs: Vec::new(),
        begun: None,
        advanced: false,
    };
    let scheduler = &state.process.scheduler;
    while !stop.is_cancelled() {
        let Some((turn, jobs)) = scheduler.take(worker.size, |a, b| joins(&state, a, b)) else {
            stop.run_until_cancelled(worker.idle()).await;
            continue;
        };
        (worker.jobs, worker.advanced) = (jobs, false);
        if let Err(failed @ End::Failed(_)) = worker.run().await {
            // It keeps its lanes, so that no other worker runs them.
            return failed;
        }
        scheduler.end_turn(turn, std::mem::take(&mut worker.jobs), worker.advanced);
        // A turn may have nothing to await.
        tokio::task::consume_budget().await;
    }
    End::Stop
}

/// A handler of single records that always fails, or commits, never gets a batch.
fn first_size<I: Inbox>(state: &State<I>) -> usize {
    match state.applier.shares && !state.applier.takes_batches() {
        true => 1,
        false => state.settings.batch,
    }
}

/// Returns whether `job` may be in the attempt of `first`.
fn joins<I: Inbox>(state: &State<I>, first: &Job, job: &Job) -> bool {
    let fits = |job: &Job| match job.origin {
        _ if job.deferral.is_some() || job.failures > 0 => false,
        Origin::Broker { .. } => true,
        Origin::Deferred { attempts, .. } => attempts == 0 && state.schema.can_batch_queued(),
        Origin::Unhandled { .. } => false,
    };
    state.applier.may_share(first.handler, job.handler) && fits(first) && fits(job)
}

struct Worker<I: Inbox> {
    state: Arc<State<I>>,
    stop: CancellationToken,
    completer: Option<Completer>,
    /// The jobs of its turn that have no outcome yet. They return to the scheduler afterwards.
    jobs: Vec<Job>,
    /// The most jobs of its next turn. It doubles after each success.
    size: usize,
    begun: Option<Begun<I::Tx>>,
    outages: Outages<I>,
    /// A job of this turn was applied or dead-lettered.
    advanced: bool,
}

impl<I: Inbox> Worker<I> {
    async fn idle(&mut self) {
        self.begun = None;
        // It may never get another job whose success would end its outage.
        if self.outages.is_failing(INBOX) {
            match self.probe().await {
                Ok(()) => self.outages.end(INBOX),
                Err(error) => drop(self.outages.wait(INBOX, error).await),
            }
        } else {
            self.state.process.scheduler.wait().await;
        }
    }

    async fn probe(&mut self) -> Result<(), String> {
        let _permit = self.state.pool.permit().await;
        self.state.probe().await
    }

    /// Makes one attempt, which it repeats during an outage.
    async fn run(&mut self) -> Result<(), End> {
        loop {
            self.jobs.retain(|job| !job.is_revoked());
            let Some(first) = self.jobs.first().filter(|job| job.deferral.is_none()) else {
                break;
            };
            if self.state.activity.is_paused() {
                // Unlike `Job::pause`, this lets the queue take its jobs back.
                for lane in self.jobs.chunk_by_mut(|a, b| a.lane == b.lane) {
                    lane[0].not_before = Some(Instant::now() + RESUME_POLL);
                }
                self.begun = None;
                break;
            }
            if matches!(first.origin, Origin::Unhandled { .. }) {
                self.unhandled();
                break;
            }
            let size = self.pace().await?;
            let outage = match self.attempt(size).await {
                Attempt::Committed(verdicts, next) => {
                    self.begun = next;
                    self.committed(&verdicts);
                    self.settle(&verdicts, true).await;
                    None
                }
                Attempt::Skipped(verdicts) => {
                    self.settle(&verdicts, false).await;
                    None
                }
                Attempt::Cancelled => {
                    self.jobs[0].pause(LEASE_PAUSE);
                    None
                }
                Attempt::Suspected => None,
                Attempt::NotStarted(error) => match conflict_pause(&error) {
                    Some(pause) => {
                        self.jobs[0].pause(pause);
                        None
                    }
                    None => Some(error),
                },
                Attempt::Failed(failed) => self.failed(size, failed).await?,
            };
            match outage {
                Some(error) => self.outages.wait(INBOX, error).await?,
                None => break,
            }
        }
        self.store_deferrals().await
    }

    /// Waits for the rate limit. Returns how many jobs may run.
    async fn pace(&mut self) -> Result<usize, End> {
        let Some(pacer) = &self.state.pacer else {
            return Ok(self.jobs.len());
        };
        let (size, wait) = pacer.turn(self.jobs.len());
        self.outages.pause(wait).await.map(|()| size)
    }

    async fn attempt(&mut self, size: usize) -> Attempt<I::Tx> {
        let (state, jobs) = (&*self.state, &mut self.jobs[..size]);
        let recorded = is_recorded(state, &jobs[0]);
        // The preparation then needs a connection, and this one may be the pool's last.
        let chains = !recorded && !jobs.iter().any(|job| job.positional);
        let begun = self.begun.take().filter(|_| chains);
        let claim = match Claim::prepare(state, jobs, recorded).await {
            Ok(Some(_)) if self.stop.is_cancelled() => return Attempt::Cancelled,
            Ok(Some(claim)) => claim,
            Ok(None) => return Attempt::Suspected,
            Err(error) => return Attempt::NotStarted(error),
        };
        let (began, _running) = (
            Instant::now(),
            state.activity.start(jobs[0].id, jobs[0].record.clone()),
        );
        let attempt = match &self.completer {
            Some(completer) => {
                delivery::attempt(state, jobs, &claim, completer, &mut self.outages).await
            }
            None => {
                attempt::attempt(state, jobs, &claim, begun, chains && state.pacer.is_none()).await
            }
        };
        let applied = matches!(attempt, Attempt::Committed(..));
        state
            .activity
            .count(&attempt.handled(jobs), applied, began.elapsed());
        attempt
    }

    fn committed(&mut self, verdicts: &[Verdict]) {
        let (state, jobs) = (&self.state, self.jobs.iter().zip(verdicts));
        let applied = jobs.filter_map(|(job, verdict)| (*verdict == Verdict::Apply).then_some(job));
        let oldest = applied.clone().map(|job| job.record.timestamp).min();
        state.metrics.committed(verdicts.len(), oldest);
        state
            .metrics
            .applied
            .increment(applied.clone().count() as u64);
        let ids = applied.map(|job| job.id);
        state.process.unavailable.applied(ids, &state.notices);
        self.size = (self.size * 2).min(state.settings.batch);
    }

    /// Acts on the verdicts of the first jobs. Unless they are `committed`, nothing was applied.
    async fn settle(&mut self, verdicts: &[Verdict], committed: bool) {
        self.outages.end(INBOX);
        let (mut waiting, mut behind_queue) = (Vec::new(), Vec::new());
        let mut jobs = std::mem::take(&mut self.jobs).into_iter();
        for (verdict, mut job) in verdicts.iter().zip(jobs.by_ref()) {
            let deferred = job.lane.deferred;
            job.deferral = match (verdict, job.suspected_commit.take()) {
                (Verdict::Apply, _) if !committed => None,
                (Verdict::Defer, _) if !deferred => {
                    behind_queue.push(self.jobs.len());
                    None
                }
                (Verdict::Defer, _) => Some(Reason::Turn),
                (Verdict::Duplicate | Verdict::Waiting, Some(failure)) => {
                    // A queued one may also just wait for its turn, so it must use no attempt.
                    Some(match deferred && self.state.schema.can_postpone() {
                        true => Reason::Delayed(failure, Duration::ZERO),
                        false => Reason::Failed(failure),
                    })
                }
                // This deletes its row, which a rollback has kept.
                (Verdict::Duplicate, None) if deferred && !committed => Some(Reason::Turn),
                (Verdict::Waiting, None) if deferred => {
                    waiting.push(job.lane);
                    continue;
                }
                _ => {
                    self.count(&job, *verdict);
                    self.finish(job);
                    continue;
                }
            };
            self.jobs.push(job);
        }
        self.jobs.extend(jobs);
        waiting.dedup();
        waiting
            .into_iter()
            .for_each(|lane| self.drop_followers(lane));
        if !behind_queue.is_empty() {
            self.follow_queue(&behind_queue).await;
        }
    }

    fn count(&mut self, job: &Job, verdict: Verdict) {
        self.advanced |= verdict.advances();
        if verdict == Verdict::DeadLettered {
            let (consumer, id) = (self.state.consumer(), job.id);
            tracing::info!(target: LOGGER, consumer, "skipping message {id}: it was dead-lettered");
        }
        if verdict != Verdict::Apply && !job.lane.deferred {
            self.state.metrics.duplicates.increment(1);
        }
    }

    /// Leaves the other jobs of a lane in the queue, because an earlier one waits there.
    fn drop_followers(&mut self, lane: LaneId) {
        self.jobs
            .retain(|job| job.lane != lane || job.deferral.is_some());
        self.state.process.scheduler.drop_followers(lane);
    }

    /// Lets the reader acknowledge a job.
    fn finish(&self, job: Job) {
        if let Origin::Broker { progress, .. } = &job.origin {
            self.state.acks.finish(progress, job.record.offset);
        }
        self.state.finished.fetch_add(1, Ordering::Relaxed);
    }
}
