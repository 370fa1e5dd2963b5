//! The worker for an inbox without the contract's functions. It retries in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chrono::Utc;
use outbox_core::Inbox;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::handler::{DeadRecord, Postponement};
use crate::monitoring::unavailable::DEPENDENCY;
use crate::reader::buffer::{BufferReceiver, Item};
use crate::settings::DeadPolicy;
use crate::state::delays::unknown_type_wait;
use crate::state::outages::{INBOX, Outages};
use crate::state::{End, State};
use crate::transaction::{Applied, Begun, Failed, RecordFailure};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::worker";

/// Applies what comes through `buffer` until `stop`.
///
/// A transaction in flight is finished; a pause is cut short; what waits in the buffer is left.
pub(crate) async fn work<I: Inbox>(
    state: Arc<State<I>>,
    buffer: BufferReceiver,
    stop: CancellationToken,
) -> End {
    let mut worker = Worker {
        size: state.settings.batch,
        outages: Outages::new(state.clone(), stop.clone()),
        state,
        stop: stop.clone(),
        buffer,
        begun: None,
    };
    loop {
        let items = stop.run_until_cancelled(worker.buffer.next(worker.state.settings.batch));
        let Some(items) = items.await.filter(|items| !items.is_empty()) else {
            return End::Stop;
        };
        if let Err(end) = worker.apply_all(&items).await {
            return end;
        }
    }
}

struct Worker<I: Inbox> {
    state: Arc<State<I>>,
    stop: CancellationToken,
    buffer: BufferReceiver,
    /// Records in the next transaction: small after a failure, growing again with success.
    size: usize,
    /// For what is applied next, without a pause before it.
    begun: Option<Begun<I::Tx>>,
    outages: Outages<I>,
}

impl<I: Inbox> Worker<I> {
    /// Applies `items` in order, in as few transactions as possible.
    ///
    /// A batch with a failing record is rolled back and split, until the record is alone. Only then
    /// does it use attempts, so a deadlock between two batches counts against no record.
    async fn apply_all(&mut self, mut items: &[Item]) -> Result<(), End> {
        while let Some(first) = items.first() {
            if self.stop.is_cancelled() {
                return Err(End::Stop);
            }
            let joins = |item: &&Item| self.state.applier.may_share(first.handler, item.handler);
            let mut size = 1 + items
                .iter()
                .take(self.size)
                .skip(1)
                .take_while(joins)
                .count();
            if let Some(pacer) = &self.state.pacer {
                let (turn, wait) = pacer.turn(size);
                size = turn;
                self.outages.pause(wait).await?;
            }
            let (batch, rest) = items.split_at(size);
            // A rate limit may delay the next records.
            let more = self.state.pacer.is_none() && (!rest.is_empty() || self.buffer.has_more());
            if let [item] = batch {
                self.apply_alone(item, more).await?;
            } else if let Err(RecordFailure { after, error, .. }) =
                self.attempt(batch, 1, more).await?
            {
                self.state.metrics.batches_split.increment(1);
                tracing::debug!(target: LOGGER, size, after, %error, "batch failed; splitting it");
                self.size = after.unwrap_or(size / 2).clamp(1, size - 1);
                continue;
            }
            self.size = (self.size * 2).min(self.state.settings.batch);
            items = rest;
        }
        Ok(())
    }

    /// Applies one record, with retries. Those after it in the buffer wait.
    async fn apply_alone(&mut self, item: &Item, more: bool) -> Result<(), End> {
        let (mut attempts, mut since) = (0_u32, None);
        loop {
            attempts = attempts.saturating_add(1);
            let attempt = self.attempt(std::slice::from_ref(item), attempts, more);
            let Err(mut failure) = attempt.await? else {
                return Ok(());
            };
            if failure.is_unknown_type && self.state.retries_unknown_type(&item.record) {
                failure.permanent = false;
                if let Some(wait) = unknown_type_wait(&item.record) {
                    attempts -= 1;
                    self.postpone(1, wait, failure.error).await?;
                    continue;
                }
            }
            let since = Utc::now() - since.get_or_insert_with(Instant::now).elapsed();
            let delay = self.state.backoff(attempts, since);
            let Some(delay) = delay.filter(|_| !failure.permanent) else {
                return self.dead_letter_or_stop(item, attempts, failure).await;
            };
            self.state.retrying(
                &item.record,
                attempts,
                delay,
                &failure.error,
                failure.trace.as_deref(),
            );
            let _stalled = self.buffer.stall();
            self.outages.pause(delay).await?;
        }
    }

    /// One transaction, repeated during an outage. With `more`, the next one follows at once.
    async fn attempt(
        &mut self,
        items: &[Item],
        attempt: u32,
        more: bool,
    ) -> Result<Result<(), RecordFailure>, End> {
        loop {
            let begun = self.begun.take();
            match self.state.applier.apply(items, attempt, begun, more).await {
                Ok((applied, next)) => {
                    self.begun = next;
                    self.outages.end_all();
                    self.finish(items, applied);
                    return Ok(Ok(()));
                }
                Err(Failed::Record(failure)) => {
                    self.outages.end_all();
                    return Ok(Err(failure));
                }
                Err(Failed::Outage(error)) => self.outages.wait(INBOX, error).await?,
                Err(Failed::Postponed(postponement, error, records)) => {
                    self.outages.end(INBOX);
                    self.postpone(records, postponement, error).await?;
                }
            }
        }
    }

    async fn postpone(
        &mut self,
        records: usize,
        postponement: Postponement,
        error: String,
    ) -> Result<(), End> {
        let Some(delay) = self.state.postponed(records, postponement, &error).delay() else {
            return self.outages.wait(DEPENDENCY, error).await;
        };
        let _stalled = self.buffer.stall();
        self.outages.pause(delay).await
    }

    /// A record that will not be tried again: a dead letter, or the end.
    async fn dead_letter_or_stop(
        &mut self,
        item: &Item,
        attempts: u32,
        RecordFailure { error, trace, .. }: RecordFailure,
    ) -> Result<(), End> {
        if self.state.settings.on_dead == DeadPolicy::Stop {
            return Err(self.state.stop_at(&item.record, attempts, &error));
        }
        // Without its dead letter the record would be lost, so every error is retried.
        while let Err(why) = self
            .state
            .applier
            .store_dead_letter(item, attempts, &error)
            .await
        {
            let why = format!("store a dead letter: {why}");
            self.outages.wait(INBOX, why).await?;
        }
        self.outages.end_all();
        self.state.acks.finish(&item.progress, item.record.offset);
        self.state.finished.fetch_add(1, Ordering::Relaxed);
        let dead = DeadRecord {
            id: item.id,
            record: item.record.clone(),
            attempts,
            error,
        };
        self.state.report_dead_letter(&dead, trace.as_deref()).await;
        Ok(())
    }

    fn finish(&self, items: &[Item], applied: Applied) {
        for item in items {
            self.state.acks.finish(&item.progress, item.record.offset);
        }
        let finished = items.len() as u64;
        self.state.finished.fetch_add(finished, Ordering::Relaxed);
        let metrics = &self.state.metrics;
        metrics.applied.increment(applied.fresh as u64);
        metrics.duplicates.increment(applied.duplicates as u64);
        let oldest = items.iter().map(|item| item.record.timestamp).min();
        metrics.committed(items.len(), oldest);
    }
}
