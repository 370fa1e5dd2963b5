//! Wake-up notifications for idle leaders.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::Store;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::runtime::signal::Signal;
use crate::{limits, logger};

/// Wakes this relay's leaders, so that a message that was just committed need not wait for the next
/// poll. Cheap to clone. Simultaneous notifications are merged.
#[derive(Clone, Debug, Default)]
pub struct Bell {
    rings: Signal,
    /// A local notification has yet to be forwarded to the other relays.
    for_all: Arc<Notify>,
}

impl Bell {
    /// Wakes the leaders of this relay, and through the store those of others.
    pub fn ring(&self) {
        self.rings.raise();
        self.for_all.notify_one();
    }

    pub(crate) fn signal(&self) -> Signal {
        self.rings.clone()
    }

    /// Forwards notifications between this relay and the store until `stop`. A relay with a short
    /// `poll_idle` needs none, and keeps no connection for them.
    pub(crate) async fn forward(
        self,
        store: Arc<dyn Store>,
        poll_idle: Duration,
        stop: CancellationToken,
    ) {
        if poll_idle <= limits::POLL_WITHOUT_BELL {
            return;
        }
        loop {
            // Dropping `rung` may miss a notification. The next poll then finds the message.
            let failed = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                rung = store.rung() => rung.map(|()| self.rings.raise()).err(),
                () = self.for_all.notified() => store.ring().await.err(),
            };
            if let Some(error) = failed {
                tracing::debug!(
                    target: logger::BELL,
                    %error,
                    "wake-up notifications are unavailable"
                );
                // An immediate retry would keep an idle database from sleeping.
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(poll_idle) => {}
                }
            }
        }
    }
}
