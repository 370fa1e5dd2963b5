//! Checks the database before a subscription, so that a process that cannot work takes no delivery.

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
