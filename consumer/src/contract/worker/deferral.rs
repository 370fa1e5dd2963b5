//! Hands jobs that were not applied over to the database.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use outbox_core::{Deferral, DeferralOutcome, Inbox, InboxFailure};
use tokio::time::Instant;

use super::Worker;
use crate::backoff::outage_pause;
use crate::contract::claim::identify;
use crate::handler::{DeadRecord, Postponement};
use crate::jobs::job::{Job, Reason};
use crate::monitoring::activity::reported_type;
use crate::settings::DeadPolicy;
use crate::state::End;
use crate::state::outages::INBOX;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::contract::runner::deferring";

/// The longest pause while `inbox_defer` has too many messages that are retrying.
const FULL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a broker's job waits in memory for its key to leave the queue, and its pauses.
const DRAINING_MAX: Duration = Duration::from_secs(5);
const DRAINING_PAUSE_MIN: Duration = Duration::from_millis(10);
const DRAINING_PAUSE_MAX: Duration = Duration::from_millis(500);

impl<I: Inbox> Worker<I> {
    pub(super) fn defer(&mut self, indexes: &[usize], reason: &Reason) {
        for &at in indexes {
            self.jobs[at].deferral = Some(reason.clone());
        }
    }

    /// Acts on a broker's jobs whose keys have messages in the queue. If each followed them there,
    /// a busy key would never return to the broker. So they wait while that lane is draining.
    pub(super) async fn follow_queue(&mut self, indexes: &[usize]) {
        self.begun = None;
        let (state, mut firsts) = (self.state.clone(), indexes.to_vec());
        firsts.dedup_by_key(|at| self.jobs[*at].lane);
        let references: String = firsts.iter().map(|at| &*self.jobs[*at].reference).collect();
        let draining = state.draining(&references).await;
        for (n, at) in firsts.into_iter().enumerate() {
            let (lane, first) = (self.jobs[at].lane, &mut self.jobs[at]);
            let waited = first
                .draining_since
                .get_or_insert_with(Instant::now)
                .elapsed();
            if draining.get(n) == Some(&true) && waited < DRAINING_MAX {
                first.pause(waited.clamp(DRAINING_PAUSE_MIN, DRAINING_PAUSE_MAX));
                state.process.wakeups.add(Duration::ZERO);
                continue;
            }
            for job in self.jobs[at..]
                .iter_mut()
                .take_while(|job| job.lane == lane)
            {
                job.deferral.get_or_insert(Reason::Turn);
            }
            let most = state.settings.max_pending;
            self.jobs
                .extend(state.process.scheduler.defer_followers(lane, most));
        }
    }

    /// Stores each deferral that no other job of its lane precedes, however long that takes.
    pub(super) async fn store_deferrals(&mut self) -> Result<(), End> {
        let (mut at, mut staying) = (0, HashSet::new());
        while let Some(job) = self.jobs.get(at) {
            let lane = job.lane;
            let Some(reason) = job.deferral.clone().filter(|_| !staying.contains(&lane)) else {
                staying.insert(lane);
                at += 1;
                continue;
            };
            let retry = match &reason {
                Reason::Turn => None,
                Reason::Failed(failure) => self.backoff(at, failure),
                Reason::Postponed(_, postponement) => postponement.delay(),
                Reason::Delayed(_, delay) => Some(*delay),
            };
            let moves = |job: &&Job| {
                job.lane == lane && !lane.deferred && matches!(job.deferral, Some(Reason::Turn))
            };
            let most = self.state.schema.moved_max();
            let count = self.jobs[at..].iter().take(most).take_while(moves).count();
            let outcomes = loop {
                match self.store(at..at + count.max(1), &reason, retry).await {
                    Ok(outcomes) => break outcomes,
                    Err(error) => self.outages.wait(INBOX, error).await?,
                }
            };
            self.outages.end(INBOX);
            for outcome in outcomes {
                if outcome == DeferralOutcome::Full {
                    self.wait_for_room(at);
                    staying.insert(lane);
                    break;
                }
                self.stored(at, outcome, &reason, retry).await?;
            }
        }
        Ok(())
    }

    async fn store(
        &mut self,
        jobs: Range<usize>,
        reason: &Reason,
        retry: Option<Duration>,
    ) -> Result<Vec<DeferralOutcome>, String> {
        // Its connection may be the pool's last.
        self.begun = None;
        let (state, jobs, failure) = (&*self.state, &mut self.jobs[jobs], reason.failure());
        identify(state, jobs).await?;
        let envelopes: Vec<_> = jobs.iter().map(Job::envelope).collect();
        let deferrals: Vec<_> = std::iter::zip(&*jobs, &envelopes)
            .map(|(job, envelope)| Deferral {
                consumer: state.consumer(),
                reference: &job.reference,
                record: &job.record,
                envelope,
                attempts: job.attempts(),
                error: failure.map(|failure| failure.error.as_str()),
                retry,
                ticket: failure.and_then(|failure| failure.ticket.as_deref()),
                max_attempts: state.settings.retry.max_attempts.unwrap_or(u32::MAX),
                max_pending: u32::try_from(state.settings.max_pending).unwrap_or(u32::MAX),
                block_key: state.settings.block_key,
            })
            .collect();
        let uses_attempt = matches!(reason, Reason::Turn | Reason::Failed(_));
        let failure = failure.map(|failure| InboxFailure {
            id: jobs[0].id,
            event_type: reported_type(&jobs[0].record),
            trace: failure.trace.as_deref(),
        });
        state.defer(&deferrals, uses_attempt, failure).await
    }

    /// Removes a job that the database has taken over.
    async fn stored(
        &mut self,
        at: usize,
        outcome: DeferralOutcome,
        reason: &Reason,
        retry: Option<Duration>,
    ) -> Result<(), End> {
        let (state, job) = (self.state.clone(), self.jobs.remove(at));
        let (id, record, attempt) = (job.id, job.record.clone(), job.attempt());
        // Without a transaction, no claim would stop the followers of a key that is blocked.
        if job.lane.deferred && (outcome == DeferralOutcome::Waiting || self.completer.is_some()) {
            self.drop_followers(job.lane);
        }
        self.finish(job);
        self.advanced |= outcome != DeferralOutcome::Waiting;
        match (outcome, reason, retry) {
            (DeferralOutcome::Dead { attempts, error }, ..) => {
                let dead = DeadRecord {
                    id,
                    record,
                    attempts,
                    error,
                };
                let trace = reason
                    .failure()
                    .and_then(|failure| failure.trace.as_deref());
                state.report_dead_letter(&dead, trace).await;
                if state.settings.on_dead == DeadPolicy::Stop {
                    return Err(state.stop_at(&dead.record, attempts, &dead.error));
                }
            }
            (DeferralOutcome::Done, ..) => state.metrics.duplicates.increment(1),
            // A process that knows the type should fetch it first.
            (_, Reason::Postponed(_, Postponement::UnknownType(_)), _) | (.., None) => {}
            (_, reason, Some(delay)) => {
                if let Reason::Failed(failure) = reason {
                    state.retrying(
                        &record,
                        attempt,
                        delay,
                        &failure.error,
                        failure.trace.as_deref(),
                    );
                }
                state.process.wakeups.add(delay);
            }
        }
        Ok(())
    }

    fn wait_for_room(&mut self, at: usize) {
        let job = &mut self.jobs[at];
        job.pause(outage_pause(job.pauses.saturating_add(1)).min(FULL_PAUSE_MAX));
        if self.state.process.full_warning.allows() {
            tracing::warn!(
                target: LOGGER,
                consumer = self.state.consumer(),
                max_pending = self.state.settings.max_pending,
                "too many messages are retrying; further ones wait in memory"
            );
        }
    }
}
