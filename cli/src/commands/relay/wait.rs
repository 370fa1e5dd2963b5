//! `relay.wait_for_store`: a pod's containers start together, so its relay may be up before the
//! database or before the service's migration.

use std::sync::Arc;

use outbox_core::store_rules::NO_DATABASE_HINT;
use outbox_relay::{Backoff, HttpOptions, HttpServer, Monitored, RelayError};
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::config::Settings;
use crate::exit::{Exit, Problem};

/// A relay that waits is alive, or its liveness probe would restart it. It is not ready.
struct Waiting;

impl Monitored for Waiting {
    fn is_live(&self) -> bool {
        true
    }

    fn readiness(&self) -> (bool, Value) {
        (
            false,
            json!({ "ready": false, "store": false, "destinations": {} }),
        )
    }
}

/// Calls `connect`. With the setting, it repeats that while the database is unavailable, missing
/// or without this version's schema, and serves the probes meanwhile.
pub async fn for_store<T, F: Future<Output = Result<T, Problem>>>(
    settings: &Settings,
    http: Option<&HttpOptions>,
    connect: impl Fn() -> F,
) -> Result<T, Problem> {
    if !settings.relay.wait_for_store {
        return connect().await;
    }
    let server = match http {
        Some(http) => Some(
            HttpServer::bind(http, Arc::new(Waiting))
                .await
                .map_err(RelayError::from)?,
        ),
        None => None,
    };
    let stop = CancellationToken::new();
    let probes = async {
        if let Some(server) = server {
            server.run(stop.clone()).await;
        }
    };
    let attempts = async {
        let _stop = stop.drop_guard_ref();
        let mut failures = 0;
        loop {
            match connect().await {
                Err(problem) if may_pass(&problem) => {
                    let problem = format!("failed to {}", problem.text);
                    tracing::warn!(problem, "waiting for the store");
                }
                connected => return connected,
            }
            failures += 1;
            sleep(Backoff::default().delay(failures)).await;
        }
    };
    tokio::join!(attempts, probes).0
}

fn may_pass(problem: &Problem) -> bool {
    matches!(problem.exit, Exit::Unreachable | Exit::Schema)
        || problem.text.contains(NO_DATABASE_HINT)
}
