//! What the relay and the server use while no store has a message.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::time::sleep;

use super::relay::Relay;
use super::{Scene, figures};
use crate::debezium::figures::Figures;

/// The relay's default interval between two visits to a store.
const ROUND: Duration = Duration::from_secs(28);

/// Measures one round of visits. CPU time is in percent of a core.
pub async fn with_relay(scene: &Scene, relay: &Relay) -> Result<Figures> {
    let read = async || {
        let [visits, wakes] = relay.visits_and_wakes().await?;
        let server = scene.tenants.cpu_seconds().await?;
        anyhow::Ok([relay.cpu_seconds()?, server, visits, wakes])
    };
    let (before, began) = (read().await?, Instant::now());
    sleep(ROUND).await;
    let (after, seconds) = (read().await?, began.elapsed().as_secs_f64());
    let [own, server, visits, wakes] = std::array::from_fn(|n| (after[n] - before[n]) / seconds);
    Ok(figures([
        ("cpu_percent", (own + server) * 100.0),
        ("relay_cpu_percent", own * 100.0),
        ("server_cpu_percent", server * 100.0),
        ("visits_per_s", visits),
        ("wakes_per_s", wakes),
        ("relay_mib", relay.memory_mib("VmRSS")?),
    ]))
}

/// Measures the server alone, which is mostly autovacuum. It skips a database that was never used,
/// so a relay must have run before.
pub async fn without_relay(scene: &Scene) -> Result<Figures> {
    let (before, began) = (scene.tenants.cpu_seconds().await?, Instant::now());
    sleep(ROUND).await;
    let used = scene.tenants.cpu_seconds().await? - before;
    let percent = used / began.elapsed().as_secs_f64() * 100.0;
    Ok(figures([("server_alone_cpu_percent", percent)]))
}
