//! Decides what follows a failed attempt.

use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use outbox_core::Inbox;

use super::{LOGGER, Worker, first_size};
use crate::backoff::outage_pause;
use crate::contract::attempt::Failed;
use crate::handler::Postponement;
use crate::jobs::job::{Failure, Reason};
use crate::settings::{DeadPolicy, UnknownTypePolicy};
use crate::state::End;
use crate::state::delays::{conflict_pause, unknown_type_wait};
use crate::state::outages::INBOX;

/// How long a message without a handler waits for a process that has one, beside a broker.
const UNHANDLED_WAIT: Duration = Duration::from_secs(10);

/// Returns the limit of the jobs of a failed call.
fn halved(size: usize) -> usize {
    (size / 2).max(1)
}

impl<I: Inbox> Worker<I> {
    /// Acts on the failure of the first `size` jobs. Returns the error of an outage.
    pub(super) async fn failed(
        &mut self,
        size: usize,
        mut failed: Failed,
    ) -> Result<Option<String>, End> {
        let (claimed, call) = (&failed.claimed, &failed.claimed[failed.call.clone()]);
        if failed.is_unknown_type && self.retries_unknown_type(call) {
            failed.failure.is_permanent = false;
            let wait = unknown_type_wait(&self.jobs[call[0]].record);
            failed.postponement = wait.filter(|_| call.len() == 1);
        }
        if failed.postponement.is_none() && !failed.failure.is_permanent {
            let pause = self.conflict_delay(call, &failed.failure);
            failed.postponement = pause.map(Postponement::RetryAfter);
        }
        let failure = Arc::new(failed.failure);
        for &at in claimed {
            self.jobs[at].suspected_commit = failure.ticket.is_some().then(|| failure.clone());
        }
        if failed.has_ended {
            self.size = 1;
            self.defer(claimed, &Reason::Failed(failure));
            return Ok(None);
        }
        if let Err(outage) = self.probe().await {
            for &at in claimed {
                let (consumer, id, error) =
                    (self.state.consumer(), self.jobs[at].id, &failure.error);
                tracing::warn!(target: LOGGER, consumer, error, "message {id} used no attempt");
            }
            return Ok(Some(outage));
        }
        self.outages.end(INBOX);
        // A later call counts only after those before it have committed, to keep a key's order.
        let is_first = failed.call.start == 0;
        if let Some(postponement) = failed.postponement.filter(|_| is_first) {
            // The next claim would check the commit, and use an attempt, whenever a fetch has the
            // row locked.
            if failed.is_rolled_back && !self.state.schema.can_postpone() {
                call.iter()
                    .for_each(|&at| self.jobs[at].suspected_commit = None);
            }
            self.postpone(call, failure, postponement);
            return Ok(None);
        }
        if size > 1 {
            self.state.metrics.batches_split.increment(1);
            let error = &failure.error;
            tracing::debug!(target: LOGGER, size, error, "batch failed; splitting it");
        }
        match *call {
            [culprit] if is_first => self.retry(culprit, failure)?,
            _ => call
                .iter()
                .for_each(|&at| self.jobs[at].limit = halved(call.len())),
        }
        Ok(None)
    }

    /// Beside a broker, the message was meant for a handler that another process may have.
    /// Otherwise it is like an event type without a handler.
    pub(super) fn unhandled(&mut self) {
        let (record, retries) = (&self.jobs[0].record, self.retries_unknown_type(&[0]));
        let error = format!(
            "no handler for topic {:?}. Hint: add a handler, or remove the topic from the \
             destination",
            record.partition.topic
        );
        let failure = Arc::new(Failure {
            error,
            trace: None,
            is_permanent: !retries,
            ticket: None,
        });
        match unknown_type_wait(record).filter(|_| retries) {
            _ if self.state.has_broker => {
                self.defer(&[0], &Reason::Delayed(failure, UNHANDLED_WAIT))
            }
            Some(wait) => self.postpone(&[0], failure, wait),
            None => self.defer(&[0], &Reason::Failed(failure)),
        }
    }

    /// A conflict with another transaction never uses a message's last attempt. It uses none if the
    /// user has chosen an isolation level, at which conflicts are routine.
    fn conflict_delay(&mut self, call: &[usize], failure: &Failure) -> Option<Duration> {
        let pause = conflict_pause(&failure.error)?;
        if self.state.settings.isolation.is_some() {
            return Some(pause);
        }
        let is_last = call.len() == 1 && self.backoff(call[0], failure).is_none();
        is_last.then_some(self.state.settings.retry.initial)
    }

    /// A batch does not show which of its records is unknown, and is split first.
    fn retries_unknown_type(&self, call: &[usize]) -> bool {
        match *call {
            [only] => self.state.retries_unknown_type(&self.jobs[only].record),
            _ => self.state.settings.on_unknown_type != Some(UnknownTypePolicy::DeadLetter),
        }
    }

    /// Makes the jobs of one `call` wait without using an attempt.
    fn postpone(&mut self, call: &[usize], failure: Arc<Failure>, postponement: Postponement) {
        let state = self.state.clone();
        let postponement = state.postponed(call.len(), postponement, &failure.error);
        let first = &self.jobs[call[0]];
        if postponement == Postponement::Unavailable {
            let unavailable = &state.process.unavailable;
            unavailable.failed(first.id, &failure.error, &state.notices);
        }
        let stays_at_broker = !first.lane.deferred && state.settings.on_dead == DeadPolicy::Stop;
        if state.schema.can_postpone() && !stays_at_broker {
            return self.defer(call, &Reason::Postponed(failure, postponement));
        }
        let backoff = outage_pause(first.pauses.saturating_add(1));
        let mut lane = None;
        for &at in call {
            let job = &mut self.jobs[at];
            if lane.replace(job.lane) != Some(job.lane) {
                job.pause(postponement.delay().unwrap_or(backoff));
            }
        }
    }

    /// Uses an attempt. [`DeadPolicy::Stop`] leaves the record where it is, so that the next run
    /// starts with it.
    fn retry(&mut self, at: usize, failure: Arc<Failure>) -> Result<(), End> {
        self.size = first_size(&self.state);
        if self.state.settings.on_dead == DeadPolicy::Skip {
            self.defer(&[at], &Reason::Failed(failure));
            return Ok(());
        }
        let delay = self.backoff(at, &failure);
        let (state, job) = (&self.state, &mut self.jobs[at]);
        let delay =
            delay.ok_or_else(|| state.stop_at(&job.record, job.attempt(), &failure.error))?;
        state.retrying(
            &job.record,
            job.attempt(),
            delay,
            &failure.error,
            failure.trace.as_deref(),
        );
        job.failures += 1;
        job.pause(delay);
        Ok(())
    }

    pub(super) fn backoff(&mut self, at: usize, failure: &Failure) -> Option<Duration> {
        let since = *self.jobs[at].failing_since.get_or_insert_with(Utc::now);
        let delay = self.state.backoff(self.jobs[at].attempt(), since);
        delay.filter(|_| !failure.is_permanent)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_batch_is_split_as_in_every_language() {
        for case in crate::contract::policy_vectors("splits") {
            let batch = case["batch"].as_u64().expect("a size") as usize;
            assert_eq!(case["limit"], super::halved(batch), "{case}");
        }
    }
}
