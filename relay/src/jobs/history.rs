//! Records the rates and backlogs that the dashboard charts.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::Admin;
use outbox_operations::{Error, history};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::leadership::store_relay::StoreRelay;
use crate::limits;
use crate::monitoring::health::Health;
use crate::options::TextAdapter;

/// A relay with a longer idle poll is meant to let its database sleep.
const POLL_IDLE_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Recorder {
    admin: Arc<dyn Admin>,
    adapt_text: TextAdapter,
}

impl Recorder {
    /// Returns `None` if this relay records no history.
    pub fn new(relay: &StoreRelay) -> Option<Self> {
        let poll_idle = relay.options.poll_idle.max(relay.poll_dormant);
        let records = relay.store_options.records_history && poll_idle <= POLL_IDLE_MAX;
        Some(Self {
            admin: relay.store.admin_port().filter(|_| records)?,
            adapt_text: relay.store_options.adapt_text.clone(),
        })
    }

    /// Records until `stop`, except while this relay stands by. A sample that is dropped then is
    /// missing from the charts.
    pub async fn run(self, health: Health, stop: CancellationToken) {
        // The supervisor reports an unavailable store.
        let failed = |error: Error| {
            let error = (self.adapt_text)(&error.to_string());
            tracing::debug!(error, "failed to record the history");
        };
        let until = async |is_standby: bool| {
            while health.is_standby() != is_standby {
                sleep(limits::TICK).await;
            }
        };
        let rounds = async {
            loop {
                tokio::select! {
                    biased;
                    () = until(true) => until(false).await,
                    never = history::record(&*self.admin, failed) => match never {},
                }
            }
        };
        stop.run_until_cancelled(rounds).await;
    }
}
