//! Checks the database before a subscription, so that a process that cannot work takes no delivery.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use outbox_core::{ConsumerReady, Inbox, InboxAccess};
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
        InboxAccess::Tables(reason) if !state.settings.block_key && state.has_broker => {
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

/// Finds out whether the login can call `inbox_fetch`. Waits for the database.
pub(crate) async fn check_queue<I: Inbox>(
    state: &Arc<State<I>>,
    stop: &CancellationToken,
) -> Result<(), End> {
    let (consumer, process) = (state.consumer(), &state.process);
    let mut outages = Outages::new(state.clone(), stop.clone());
    let has_queue = loop {
        let fetched = state.contract().fetch_queue(consumer, process.run, "", 0);
        let fetched = stop.run_until_cancelled(with_timeout("fetch", fetched));
        match fetched.await.ok_or(End::Stop)? {
            Ok(rows) => break rows.is_some(),
            Err(error) => outages.wait(INBOX, error).await?,
        }
    };
    outages.end_all();
    process.has_queue.store(has_queue, Ordering::Relaxed);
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
