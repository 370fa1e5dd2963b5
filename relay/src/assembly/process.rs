//! What a relay has once, whichever store it serves: listeners, alert sinks and the budget.

use std::sync::Arc;
use std::time::Duration;

use outbox_core::Store;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::alerts::{Dispatcher, register_counters};
use crate::delivery::context::Histories;
use crate::delivery::context::budget::Budget;
use crate::error::RelayError;
use crate::leadership::scope::Scope;
use crate::monitoring::gauges::Gauges;
use crate::monitoring::health::Health;
use crate::monitoring::http::{HttpServer, Monitored};
use crate::monitoring::telemetry;
use crate::options::RelayOptions;
use crate::runtime::services::Services;
use crate::runtime::wake_up::Bell;
use crate::{limits, logger, prepared};

pub(crate) struct Process {
    pub scope: Scope,
    listeners: Services,
    dispatcher: AbortOnDropHandle<()>,
    /// How long the last alerts may take. A sink that hangs must not hold the process.
    flush_timeout: Duration,
}

impl Process {
    /// Binds the listeners. `monitored` shows `health`. Alerts get the size of a backlog from
    /// `backlogs`, which is the only store.
    pub async fn start(
        options: &RelayOptions,
        (health, monitored): (Health, Arc<dyn Monitored>),
        bell: &Bell,
        backlogs: Option<Arc<dyn Store>>,
    ) -> Result<Self, RelayError> {
        let clock = &options.clock;
        let mut listeners = Services::default();
        if let Some(http) = &options.http {
            let server = HttpServer::bind(http, monitored).await?;
            listeners.spawn(server.run(listeners.stop.clone()));
        }
        telemetry::describe();
        register_counters();
        let (sinks, interval) = (&options.alerts.sinks, options.alerts.interval);
        let (alerts, dispatcher) = Dispatcher::new(sinks, interval, clock.clone(), backlogs);
        let dispatcher = AbortOnDropHandle::new(tokio::spawn(dispatcher.run()));
        if let Some(prepared) = &options.prepared {
            let (alerts, health, idle) = (alerts.clone(), health.clone(), options.poll_idle);
            let service = prepared::Service::bind(prepared, alerts, health, bell.clone(), idle);
            listeners.spawn(service.await?.run(listeners.stop.clone()));
        }
        Ok(Self {
            scope: Scope {
                health,
                alerts,
                gauges: Gauges::default(),
                budget: Arc::new(Budget::new(options.page)),
                histories: Histories::default(),
                losses: Default::default(),
                reconciliations: Arc::new(Semaphore::new(1)),
                is_one_of_many: false,
            },
            listeners,
            dispatcher,
            flush_timeout: options.shutdown_grace / limits::SETTLE_RESERVE_DIVISOR,
        })
    }

    /// Closes the listeners, and sends the remaining alerts.
    pub async fn end(mut self) {
        self.listeners.end().await;
        drop(self.scope);
        let _ = tokio::time::timeout(self.flush_timeout, self.dispatcher).await;
    }
}

/// Awaits a relay, and logs any end but a shutdown. A service often spawns its relay, and never
/// reads the result.
pub(crate) async fn logging_its_end(
    relay: impl Future<Output = Result<(), RelayError>>,
) -> Result<(), RelayError> {
    struct End(Option<String>);

    impl Drop for End {
        fn drop(&mut self) {
            if let Some(error) = &self.0 {
                tracing::error!(target: logger::STORE_RELAY, error, "the relay has stopped");
            }
        }
    }

    let dropped = "its future was dropped. Hint: cancel its token, and await it";
    let mut end = End(Some(dropped.to_owned()));
    let ran = relay.await;
    end.0 = ran.as_ref().err().map(|error| format!("failed to {error}"));
    ran
}
