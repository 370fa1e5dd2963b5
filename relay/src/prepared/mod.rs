//! Prepared messages, for services whose data is not in the outbox's database. An HTTP API prepares
//! and decides them (`server`, `request`), and the relay calls a service back about undecided ones
//! (`checks`). `docs/guides/prepared.md` has the guarantees.

mod checks;
mod question;
mod request;
mod server;
mod undecided;

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::alerts::Alerts;
use crate::error::HttpError;
use crate::monitoring::health::Health;
use crate::options::{PreparedClient, PreparedOptions};
use crate::runtime::wake_up::Bell;
use server::Server;

/// Everything that a relay does about prepared messages.
pub(crate) struct Service {
    server: Server,
    options: Arc<PreparedOptions>,
    alerts: Alerts,
    health: Health,
    pause: Duration,
}

impl Service {
    /// Binds the port. The store is polled at most once in `poll_idle`.
    pub(crate) async fn bind(
        options: &PreparedOptions,
        alerts: Alerts,
        health: Health,
        bell: Bell,
        poll_idle: Duration,
    ) -> Result<Self, HttpError> {
        let options = Arc::new(options.clone());
        Ok(Self {
            server: Server::bind(options.clone(), bell).await?,
            options,
            alerts,
            health,
            pause: poll_idle,
        })
    }

    /// Serves and checks until `stop`. Responses in progress are finished. Checks are dropped, and
    /// this relay or another repeats them later.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let bell = self.server.bell();
        let asking = checks::ask_all(self.options.clone(), bell, self.pause);
        let watching = undecided::watch(self.options, self.alerts, self.health, self.pause);
        // Neither ends. Dropping them is like a crash of the relay, which the store survives.
        tokio::select! {
            biased;
            () = self.server.run(stop) => {}
            () = asking => {}
            () = watching => {}
        }
    }
}
