//! Healthy messages beside slow, dead and failing ones, in one webhook destination.
//!
//! Each run has a new database, relay process and receiver on loopback. All URLs are paths of that
//! receiver, so they also share the relay's limit of requests to one server.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use axum::http::StatusCode;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::Options;
use crate::debezium::figures::{Figures, Runs};
use crate::failing_keys::receiver::{Kind, Trouble};
use crate::failing_keys::scene::{Scene, Urls};
use crate::stats::percentile;

const SLOW: (StatusCode, Duration) = (StatusCode::OK, Duration::from_secs(5));
const SILENT: (StatusCode, Duration) = (StatusCode::OK, Duration::from_secs(3_600));
const DOWN: (StatusCode, Duration) = (StatusCode::SERVICE_UNAVAILABLE, Duration::ZERO);

/// Messages a second to all troubled URLs together, each with its own key.
const TROUBLED_RATE: f64 = 10.0;

/// Seconds without trouble, and with it. The latter outlasts the relay's default request timeout.
const SECONDS: (u64, u64) = (8, 20);

/// The longest wait for healthy messages. Those that have not arrived by then count as `missing`.
const WAIT_MAX: Duration = Duration::from_secs(45);

#[derive(Clone, Copy)]
pub enum Row {
    /// Steady healthy traffic, before and after some URLs get into trouble.
    Beside(Urls, Trouble),
    /// One transaction with a few healthy messages after `before` of the failing ones, then no traffic.
    Among {
        healthy: usize,
        failing: usize,
        before: usize,
    },
}

#[rustfmt::skip]
pub const ROWS: [(&str, Row); 5] = [
    ("slow", Row::Beside(Urls::ONE_EACH, |_| SLOW)),
    ("silent", Row::Beside(Urls::ONE_EACH, |_| SILENT)),
    ("failing", Row::Among { healthy: 20, failing: 2_000, before: 1_000 }),
    ("rejected", Row::Among { healthy: 1, failing: 50_000, before: 50_000 }),
    // 4 divides 100, so each URL always responds in the same way.
    ("targets", Row::Beside(Urls { healthy: 9_900, troubled: 100 }, |n| [SLOW, SILENT, SLOW, DOWN][n % 4])),
];

/// Adds the chosen rows to `result`.
pub async fn run(options: &Options, result: &mut Value) -> Result<()> {
    for (name, row) in ROWS.into_iter().filter(|(name, _)| options.has(name)) {
        let mut runs = Runs::default();
        for _ in 0..options.runs {
            let sides = match row {
                Row::Beside(urls, trouble) => beside(options, urls, trouble).await,
                Row::Among {
                    healthy,
                    failing,
                    before,
                } => among(options, healthy, failing, before).await,
            };
            for (side, figures) in sides.context(name)? {
                runs.report(options.run, name, side, figures);
            }
        }
        result[name] = runs.summary(&[("ratio", "troubled", "none")]);
    }
    Ok(())
}

type Sides = Vec<(&'static str, Figures)>;

async fn beside(options: &Options, urls: Urls, trouble: Trouble) -> Result<Sides> {
    let mut scene = Scene::start(&options.binary, 0, urls).await?;
    let mut sent = 0;
    scene.write(Kind::Troubled, TROUBLED_RATE, 99, move || {
        sent += 1;
        sent
    });
    scene.write_healthy().await?;
    let phases = [
        ("none", None, SECONDS.0),
        ("troubled", Some(trouble), SECONDS.1),
    ];
    let mut sides = Vec::new();
    for (side, trouble, seconds) in phases {
        scene.receiver.state().trouble = trouble;
        let first = scene.receiver.state().healthy.len();
        sleep(Duration::from_millis(options.run.size(seconds * 1_000))).await;
        let end = scene.receiver.state().healthy.len();
        sides.push((side, figures(&mut scene, first..end).await?));
    }
    Ok(sides)
}

async fn among(options: &Options, healthy: usize, failing: usize, before: usize) -> Result<Sides> {
    let mut scene = Scene::start(&options.binary, failing, Urls::ONE_EACH).await?;
    let first = scene.arrived();
    scene.mix(healthy, before).await?;
    let figures = figures(&mut scene, first..first + healthy).await?;
    Ok(vec![("troubled", figures)])
}

/// Waits for the healthy messages `numbers`. A missing one's latency is the time until now.
async fn figures(scene: &mut Scene, numbers: Range<usize>) -> Result<Figures> {
    timeout(WAIT_MAX, scene.catch_up())
        .await
        .unwrap_or(Ok(()))?;
    let (healthy, now) = (
        scene.receiver.state().healthy[numbers].to_vec(),
        Instant::now(),
    );
    let missing = healthy.iter().filter(|(_, arrived)| arrived.is_none());
    let latencies: Vec<f64> = (healthy.iter())
        .map(|(enqueued, arrived)| (arrived.unwrap_or(now) - *enqueued).as_secs_f64() * 1e3)
        .collect();
    let figures = [
        ("p50_ms", percentile(&latencies, 0.5)),
        ("p99_ms", percentile(&latencies, 0.99)),
        ("max_ms", percentile(&latencies, 1.0)),
        ("missing", missing.count() as f64),
        ("peak_mib", scene.relay.peak_mib()?),
    ];
    Ok(figures.map(|(name, value)| (name.to_owned(), value)).into())
}
