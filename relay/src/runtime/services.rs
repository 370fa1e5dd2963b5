//! Tasks that accompany the leads.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Tasks that end with the relay.
#[derive(Default)]
pub(crate) struct Services {
    /// Stops all of them.
    pub stop: CancellationToken,
    tasks: JoinSet<()>,
}

impl Services {
    pub(crate) fn spawn(&mut self, service: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(service);
    }

    pub(crate) async fn end(&mut self) {
        self.stop.cancel();
        let ending = async { while self.tasks.join_next().await.is_some() {} };
        // A client that keeps its connection open must not hold the process.
        let _ = tokio::time::timeout(Duration::from_secs(1), ending).await;
        self.tasks.abort_all();
    }
}
