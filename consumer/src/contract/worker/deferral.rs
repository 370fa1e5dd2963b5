//! Hands jobs that were not applied over to the database.

use std::collections::VecDeque;
use std::time::Duration;

use outbox_core::{Deferral, DeferralOutcome, Inbox};

use super::Worker;
use crate::backoff::outage_pause;
use crate::contract::attempt::identify;
use crate::handler::{DeadRecord, Postponement};
use crate::jobs::job::{Failure, Job};
use crate::settings::DeadPolicy;
use crate::state::End;
use crate::state::outages::INBOX;
use crate::transaction::with_timeout;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::contract::runner::deferring";

/// The longest pause while `inbox_defer` has too many messages that are retrying.
const FULL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a message without a handler waits for a process that has one.
const UNHANDLED_WAIT: Duration = Duration::from_secs(10);

/// Why a job is handed over. The last two need `inbox_requeue`, and use no attempt.
#[derive(Clone, Copy)]
pub(super) enum Reason<'a> {
    /// It has not run.
    Turn,
    Failed(&'a Failure),
    /// Its handler asked for it.
    Postponed(&'a Failure, Postponement),
    /// It waits this long, although it has not failed by itself.
    Delayed(&'a Failure, Duration),
}

impl<I: Inbox> Worker<I> {
    /// Beside a broker, the message was meant for a handler that another process may have.
    /// Otherwise it is like an event type without a handler.
    pub(super) async fn unhandled(&mut self, jobs: &mut VecDeque<Job>) -> Result<(), End> {
        let failure = Failure::permanent(format!(
            "no handler for topic {:?}. Hint: add a handler, or remove the topic from the \
             destination",
            jobs[0].record.partition.topic
        ));
        let reason = match self.state.has_broker {
            true => Reason::Delayed(&failure, UNHANDLED_WAIT),
            false => Reason::Failed(&failure),
        };
        self.defer(jobs, 0, reason).await
    }

    /// `indexes` must be ascending.
    pub(super) async fn defer_all(
        &mut self,
        jobs: &mut VecDeque<Job>,
        indexes: &[usize],
        reason: Reason<'_>,
    ) -> Result<(), End> {
        // Each removal moves the later jobs forward.
        for (removed, at) in indexes.iter().enumerate() {
            self.defer(jobs, at - removed, reason).await?;
        }
        Ok(())
    }

    /// Hands one job over to the database, however long that takes, and removes it.
    pub(super) async fn defer(
        &mut self,
        jobs: &mut VecDeque<Job>,
        at: usize,
        reason: Reason<'_>,
    ) -> Result<(), End> {
        // Its connection may be the pool's last.
        self.begun = None;
        let (state, job) = (self.state.clone(), &mut jobs[at]);
        while let Err(error) = identify(&state, job).await {
            self.outages.wait(INBOX, error).await?;
        }
        let (failure, retry, uses_attempt) = match reason {
            Reason::Turn => (None, None, true),
            Reason::Failed(failure) => (Some(failure), self.backoff(job, failure), true),
            Reason::Postponed(failure, postponement) => {
                (Some(failure), postponement.delay(), false)
            }
            Reason::Delayed(failure, delay) => (Some(failure), Some(delay), false),
        };
        let deferral = Deferral {
            consumer: state.consumer(),
            reference: &job.reference,
            record: &job.record,
            envelope: &job.envelope(),
            attempts: job.attempts(),
            error: failure.map(|failure| failure.error.as_str()),
            retry,
            ticket: failure.and_then(|failure| failure.ticket.as_deref()),
            max_attempts: state.settings.retry.max_attempts.unwrap_or(u32::MAX),
            max_pending: u32::try_from(state.settings.max_pending).unwrap_or(u32::MAX),
            block_key: state.settings.block_key,
        };
        let outcome = self.store(deferral, uses_attempt).await?;
        let (id, record, attempt) = (job.id, job.record.clone(), job.attempt());
        if self.buffer.is_none() && outcome == DeferralOutcome::Waiting {
            self.waiting.insert(job.lane().to_owned());
        }
        self.finish(jobs, at);
        match (outcome, failure.zip(retry)) {
            (DeferralOutcome::Dead { attempts, error }, _) => {
                self.has_progressed = true;
                let dead = DeadRecord {
                    id,
                    record,
                    attempts,
                    error,
                };
                state.report_dead_letter(&dead).await;
                if state.settings.on_dead == DeadPolicy::Stop {
                    return Err(state.stop_at(&dead.record, attempts, &dead.error));
                }
            }
            (DeferralOutcome::Waiting, Some((failure, delay))) => {
                if uses_attempt {
                    state.retrying(&record, attempt, delay, &failure.error);
                }
                state.process.wakeups.add(delay);
            }
            (DeferralOutcome::Done, _) => state.metrics.duplicates.increment(1),
            _ => {}
        }
        Ok(())
    }

    async fn store(
        &mut self,
        deferral: Deferral<'_>,
        uses_attempt: bool,
    ) -> Result<DeferralOutcome, End> {
        let (state, mut rejections) = (self.state.clone(), 0_u32);
        loop {
            let storing = match state.process.has_queue() {
                true => state.contract().requeue(deferral, uses_attempt),
                false => state.contract().defer(deferral),
            };
            let outcome = match with_timeout("defer", storing).await {
                Ok(outcome) => outcome,
                Err(error) => {
                    self.outages.wait(INBOX, error).await?;
                    continue;
                }
            };
            self.outages.end(INBOX);
            if outcome != DeferralOutcome::Full {
                return Ok(outcome);
            }
            rejections = rejections.saturating_add(1);
            if rejections == 1 {
                tracing::warn!(
                    target: LOGGER,
                    consumer = deferral.consumer,
                    max_pending = deferral.max_pending,
                    "too many messages are retrying; a worker waits until one has an outcome"
                );
            }
            self.stall(outage_pause(rejections).min(FULL_PAUSE_MAX))
                .await?;
        }
    }
}
