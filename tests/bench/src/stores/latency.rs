//! The time from the start of an enqueue to the message's arrival at the webhook.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::try_join_all;
use outbox_tests::condition::until;
use sqlx::{Connection, PgConnection};
use tokio::time::sleep_until;

use super::relay::{LIVE, Relay, TIMEOUT};
use super::tenants::{BUSY, Tenants};
use super::{Scene, figures};
use crate::debezium::figures::Figures;
use crate::failing_keys::receiver::Kind;
use crate::load::{KEYS, Zipf};
use crate::stats::percentile;

/// Messages a second in each busy store.
const RATE: f64 = 50.0;
const PAYLOAD_BYTES: usize = 300;

/// Busy stores are written to for this long before the measurement, and during it.
const WARM_UP: Duration = Duration::from_secs(2);
const MEASURED: Duration = Duration::from_secs(12);

/// How many idle stores get a first message without a wake-up notification, and with one.
const VISITED: usize = 20;
const RUNG: usize = 10;

/// One message in each of some dormant stores, which the relay has to find by itself.
pub async fn first(scene: &Scene, relay: &Relay) -> Result<Figures> {
    relay.wait_until_dormant().await?;
    let from = scene.sent();
    for name in idle_tenants(scene, VISITED) {
        let mut connection = scene.tenants.connect(&name).await?;
        scene.enqueue(&mut connection, 0).await?;
        connection.close().await?;
    }
    scene.latencies(from).await
}

/// The same, one store at a time, with a wake-up notification after each commit.
pub async fn rung(scene: &Scene, relay: &Relay) -> Result<Figures> {
    relay.wait_until_dormant().await?;
    let from = scene.sent();
    for name in idle_tenants(scene, RUNG) {
        let mut connection = scene.tenants.connect(&name).await?;
        scene.enqueue(&mut connection, 0).await?;
        relay.ring(&name).await?;
        scene.wait_for_all().await?;
        connection.close().await?;
    }
    scene.latencies(from).await
}

/// Returns up to `most` tenants that are never busy, spread over all of them.
fn idle_tenants(scene: &Scene, most: usize) -> Vec<String> {
    let idle = BUSY..scene.tenants.count();
    let step = (idle.len() / most).max(1);
    idle.step_by(step).take(most).map(Tenants::name).collect()
}

/// The busy stores, on the relay of all stores.
pub async fn shared(scene: &Scene, relay: &Relay) -> Result<Figures> {
    let names: Vec<String> = (0..BUSY).map(Tenants::name).collect();
    for name in &names {
        let mut connection = scene.tenants.connect(name).await?;
        scene.enqueue(&mut connection, 0).await?;
        relay.ring(name).await?;
        connection.close().await?;
    }
    busy(scene, &names).await
}

/// `count` busy databases, each with a relay of its own.
pub async fn own(scene: &Scene, count: usize, round_trip: Option<Duration>) -> Result<Figures> {
    let start = async || {
        let (name, mut relay) = (
            scene.tenants.create_other().await?,
            Relay::new(&scene.webhook)?,
        );
        relay
            .serve_one(&scene.tenants.url(&name, round_trip)?)
            .await?;
        anyhow::Ok((name, relay))
    };
    let started = try_join_all((0..count).map(|_| start())).await?;
    let (names, _relays): (Vec<_>, Vec<_>) = started.into_iter().unzip();
    busy(scene, &names).await
}

async fn busy(scene: &Scene, names: &[String]) -> Result<Figures> {
    scene.tenants.checkpoint().await?;
    let connections = names.iter().map(|name| scene.tenants.connect(name));
    let mut connections = try_join_all(connections).await?;
    let mut from = 0;
    for duration in [WARM_UP, MEASURED] {
        scene.wait_for_all().await?;
        from = scene.sent();
        let writers = connections.iter_mut().zip(1..);
        try_join_all(writers.map(|(connection, seed)| write(scene, connection, seed, duration)))
            .await?;
    }
    scene.latencies(from).await
}

/// Enqueues at the times of a Poisson process, one message in each transaction.
async fn write(
    scene: &Scene,
    connection: &mut PgConnection,
    seed: u64,
    duration: Duration,
) -> Result<()> {
    let (mut random, mut next) = (Zipf::new(KEYS, seed), Instant::now());
    let end = next + duration;
    while next < end {
        sleep_until(next.into()).await;
        scene.enqueue(connection, random.draw()).await?;
        next += Duration::from_secs_f64(random.next_gap(RATE));
    }
    Ok(())
}

impl Scene {
    fn sent(&self) -> usize {
        self.receiver.state().healthy.len()
    }

    async fn enqueue(&self, connection: &mut PgConnection, key: usize) -> Result<()> {
        let number = {
            let sent = &mut self.receiver.state().healthy;
            sent.push((Instant::now(), None));
            sent.len() - 1
        };
        let payload = format!("{}{number:<PAYLOAD_BYTES$}", Kind::Healthy as u8 as char);
        let enqueue = sqlx::query("select outbox.enqueue_bytes($1, $2, 'text/plain', $3)");
        let enqueue = enqueue.bind(LIVE).bind(payload.as_bytes());
        enqueue.bind(key.to_string()).execute(connection).await?;
        Ok(())
    }

    async fn wait_for_all(&self) -> Result<()> {
        until("every message arrives", TIMEOUT, async || {
            let state = self.receiver.state();
            Ok(state.healthy_arrived == state.healthy.len())
        })
        .await
    }

    /// Waits for the messages from the number `from` on, and returns their latencies.
    async fn latencies(&self, from: usize) -> Result<Figures> {
        self.wait_for_all().await?;
        let state = self.receiver.state();
        let latencies: Vec<f64> = (state.healthy[from..].iter())
            .filter_map(|&(enqueued, arrived)| Some((arrived? - enqueued).as_secs_f64() * 1e3))
            .collect();
        Ok(figures([
            ("p50_ms", percentile(&latencies, 0.5)),
            ("p99_ms", percentile(&latencies, 0.99)),
            ("max_ms", percentile(&latencies, 1.0)),
        ]))
    }
}
