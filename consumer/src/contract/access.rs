//! Checks the database before a subscription, so that a process that cannot work takes no delivery.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use outbox_core::{ConsumerReady, Inbox, InboxAccess, InboxError, InboxFetch};
use tokio_util::sync::CancellationToken;

use crate::error::ConsumerError;
use crate::state::outages::{INBOX, Outages};
use crate::state::{End, State};
use crate::transaction::with_timeout;

/// Waits for the database. Returns whether the login can call the contract's functions.
pub(crate) async fn check<I: Inbox>(
    state: &Arc<State<I>>,
    stop: &CancellationToken,
) -> Result<bool, End> {
    let Some(contract) = state.applier.inbox.contract() else {
        return Ok(false);
    };
    let consumer = state.consumer();
    let mut outages = Outages::new(state.clone(), stop.clone());
    let access = loop {
        let checked = stop.run_until_cancelled(with_timeout("check", contract.check(consumer)));
        match checked.await.ok_or(End::Stop)? {
            Ok(access) => break access,
            Err(error) => outages.wait(INBOX, error).await?,
        }
    };
    outages.end_all();
    match access {
        InboxAccess::Functions(warning) => {
            if let Some(warning) = warning {
                tracing::warn!(consumer, "{warning}");
            }
            Ok(true)
        }
        InboxAccess::Tables(reason)
            if !state.settings.block_key
                && state.settings.transactional
                && state.settings.isolation.is_none()
                && state.has_broker =>
        {
            tracing::warn!(consumer, "attempts are counted in memory: {reason}");
            Ok(false)
        }
        denied => {
            let reason = match denied {
                InboxAccess::Tables(reason) | InboxAccess::Denied(reason) => reason,
                other => format!("{other:?}"),
            };
            let consumer = consumer.to_owned();
            Err(End::Failed(ConsumerError::Access { consumer, reason }))
        }
    }
}

/// Finds out which of the queue's functions the login can call. Waits for the database.
pub(crate) async fn check_queue<I: Inbox>(
    state: &Arc<State<I>>,
    stop: &CancellationToken,
) -> Result<(), End> {
    let (consumer, process) = (state.consumer(), &state.process);
    let mut outages = Outages::new(state.clone(), stop.clone());
    let (has_queue, has_runs) = loop {
        let fetched = stop.run_until_cancelled(with_timeout("fetch", probe_queue(state)));
        match fetched.await.ok_or(End::Stop)? {
            Ok(found) => break found,
            Err(error) => outages.wait(INBOX, error).await?,
        }
    };
    outages.end_all();
    process.has_queue.store(has_queue, Ordering::Relaxed);
    process.has_runs.store(has_runs, Ordering::Relaxed);
    if !has_runs && !state.settings.transactional {
        return Err(End::Failed(ConsumerError::Access {
            consumer: consumer.to_owned(),
            reason: "a handler without a transaction needs inbox_fetch_lanes, but it or the \
                     privilege on it is missing. Hint: run outbox migrate"
                .to_owned(),
        }));
    }
    if has_queue && !has_runs && state.contract().runs().is_some() {
        tracing::warn!(
            consumer,
            "inbox_fetch_lanes, or the privilege on it, is missing, so processes share work less \
             evenly, and recover from a crash more slowly. Hint: run outbox migrate"
        );
    }
    match (has_queue, state.has_broker) {
        (true, true) => {}
        (true, false) => {
            tracing::info!(consumer, "no broker: reading only the queue in the inbox");
        }
        (false, true) => tracing::warn!(
            consumer,
            "inbox_fetch, or the privilege on it, is missing, so at most max_pending messages can \
             be retrying, and postponed ones wait in memory. Hint: run outbox migrate"
        ),
        (false, false) => {
            return Err(End::Failed(ConsumerError::Access {
                consumer: consumer.to_owned(),
                reason: "a consumer without a broker needs inbox_fetch, but it or the privilege \
                         on it is missing. Hint: run outbox migrate"
                    .to_owned(),
            }));
        }
    }
    Ok(())
}

/// Returns `has_queue` and `has_runs`.
async fn probe_queue<I: Inbox>(state: &State<I>) -> Result<(bool, bool), InboxError> {
    let (contract, consumer, run) = (state.contract(), state.consumer(), state.process.run);
    let has_queue = contract.fetch_queue(consumer, run, "", 0).await?.is_some();
    let fetch = InboxFetch {
        consumer,
        run,
        held: "",
        max_rows: 0,
        lane_rows: 1,
    };
    match contract.runs().filter(|_| has_queue) {
        Some(runs) => Ok((true, runs.fetch_lanes(None, fetch).await?.is_some())),
        None => Ok((has_queue, false)),
    }
}

/// Repeats [`check`] for a source. The source may outlive the consumer.
pub(crate) struct Recheck<I: Inbox> {
    pub(crate) state: Weak<State<I>>,
    pub(crate) stop: CancellationToken,
    pub(crate) failed: tokio::sync::mpsc::Sender<ConsumerError>,
}

#[async_trait]
impl<I: Inbox> ConsumerReady for Recheck<I> {
    async fn wait(&self) {
        let checked = match self.state.upgrade() {
            Some(state) => check(&state, &self.stop).await,
            None => Err(End::Stop),
        };
        match checked {
            Ok(true) => return,
            Ok(false) => {
                if let Some(state) = self.state.upgrade() {
                    let _ = self.failed.try_send(ConsumerError::Access {
                        consumer: state.consumer().to_owned(),
                        reason: "the login can no longer call the inbox's functions. Hint: grant \
                                 it outbox_writer"
                            .to_owned(),
                    });
                }
            }
            Err(End::Failed(error)) => drop(self.failed.try_send(error)),
            Err(End::Stop) => {}
        }
        // The consumer is ending, so the source must not subscribe.
        std::future::pending().await
    }
}
