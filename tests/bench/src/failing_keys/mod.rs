//! A healthy message's latency, from enqueue to receipt, beside 50,000 failing keys and without.
//!
//! A relay process with default settings sends to a webhook receiver on loopback. Healthy and failing
//! keys share the destination and the topic. Each run has a new database and these phases:
//!
//! | phase | what happens beside the healthy traffic |
//! |---|---|
//! | `none` | Nothing. The baseline. |
//! | `first_attempts` | One transaction enqueues a message for each failing key. Each gets 500. |
//! | `retrying` | Those messages get 500, and come due again. |
//! | `parked` | Each failing key has a parked message, and 50 more arrive a second. |
//! | `slow` | Each 500 takes a second. |
//! | `restarted` | A new relay process has loaded all those rows. |
//! | `recovering` | The receiver accepts everything, until all keys have drained. |
//! | `held` | As many keys of another topic get 410, and are held. |

pub mod receiver;
pub mod scene;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};

use crate::Run;
use crate::rig::outbox;
use crate::stats::{median, percentile, round};
use receiver::Kind;
use scene::Scene;

/// What one phase of one run measured.
struct Phase {
    name: &'static str,
    seconds: f64,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    /// Requests for failing keys.
    retries_per_s: f64,
}

/// The phases of one run.
struct Phases {
    run: Run,
    scene: Scene,
    done: Vec<Phase>,
}

/// Runs the benchmark. `--messages` sets the number of failing keys, and `--quick` makes one run.
pub async fn run(run: Run) -> Result<Value> {
    let keys = run.messages(50_000) as usize;
    let mut runs = Vec::new();
    for _ in 0..if run.quick { 1 } else { 3 } {
        runs.push(measure(run, keys).await?);
    }
    let of = |n: usize, field: fn(&Phase) -> f64| {
        median(&runs.iter().map(|run| field(&run[n])).collect::<Vec<_>>())
    };
    let mut phases = Map::new();
    for (n, phase) in runs[0].iter().enumerate() {
        let ratio = |field| round(of(n, field) / of(0, field));
        let figures = json!({
            "p50_ms": round(of(n, |p| p.p50_ms)), "ratio_p50": ratio(|p| p.p50_ms),
            "p99_ms": round(of(n, |p| p.p99_ms)), "ratio_p99": ratio(|p| p.p99_ms),
            "max_ms": round(of(n, |p| p.max_ms)), "seconds": round(of(n, |p| p.seconds)),
            "retries_per_s": of(n, |p| p.retries_per_s).round(),
        });
        phases.insert(phase.name.to_owned(), figures);
    }
    Ok(json!({
        "bench": "failing-keys", "keys": keys, "healthy_per_s": scene::RATE, "runs": runs.len(),
        "ratio_p50": phases["retrying"]["ratio_p50"], "ratio_p99": phases["retrying"]["ratio_p99"],
        "phases": phases,
    }))
}

async fn measure(run: Run, keys: usize) -> Result<Vec<Phase>> {
    let mut phases = Phases {
        run,
        scene: Scene::start(&outbox()?, keys).await?,
        done: Vec::new(),
    };
    phases.scene.write_healthy().await?;
    phases.steady("none", 6).await?;
    phases.during("first_attempts", fail_once).await?;
    phases.steady("retrying", 6).await?;

    phases.scene.burst(Kind::Later).await?;
    phases.scene.catch_up().await?;
    let mut sent = 0;
    let writer = phases.scene.write(Kind::Later, 50.0, 99, move || {
        sent += 1;
        sent % keys
    });
    phases.steady("parked", 4).await?;
    writer.abort();

    phases.scene.receiver.state().delay = Duration::from_secs(1);
    phases.steady("slow", 4).await?;
    phases.scene.receiver.state().delay = Duration::ZERO;

    phases.restart().await?;
    phases.steady("restarted", 4).await?;
    phases.during("recovering", recover).await?;

    phases.scene.burst(Kind::Gone).await?;
    phases.scene.catch_up().await?;
    phases.steady("held", 4).await?;
    phases.scene.relay.stop()?;
    Ok(phases.done)
}

/// The relay may defer most of the burst untried. In a later phase, those messages would be first
/// attempts, which share the healthy ones' queue.
async fn fail_once(scene: &mut Scene) -> Result<()> {
    scene.burst(Kind::First).await?;
    let has_tried_all = |scene: &Scene| scene.receiver.state().tried.len() == scene.keys;
    scene.until(has_tried_all).await
}

async fn recover(scene: &mut Scene) -> Result<()> {
    scene.receiver.state().has_recovered = true;
    let has_drained = |scene: &Scene| scene.receiver.state().laters.len() == scene.keys;
    scene.until(has_drained).await?;
    let wrong = scene.receiver.state().out_of_order;
    ensure!(wrong == 0, "{wrong} messages arrived out of order");
    Ok(())
}

impl Phases {
    async fn steady(&mut self, name: &'static str, seconds: u64) -> Result<()> {
        let time = Duration::from_secs(if self.run.quick { 3 } else { seconds });
        let wait = async |_: &mut Scene| {
            tokio::time::sleep(time).await;
            Ok(())
        };
        self.during(name, wait).await
    }

    /// Measures the healthy messages that are enqueued while `action` runs, however late they arrive.
    async fn during(
        &mut self,
        name: &'static str,
        action: impl AsyncFnOnce(&mut Scene) -> Result<()>,
    ) -> Result<()> {
        let receiver = self.scene.receiver.clone();
        let counts = || {
            let state = receiver.state();
            (state.healthy.len(), state.retries)
        };
        let ((first, retries_before), began) = (counts(), Instant::now());
        action(&mut self.scene).await?;
        let ((end, retries), seconds) = (counts(), began.elapsed().as_secs_f64());
        self.scene.catch_up().await?;
        let latencies: Vec<f64> = (receiver.state().healthy[first..end].iter())
            .filter_map(|(enqueued, arrived)| Some(((*arrived)? - *enqueued).as_secs_f64() * 1e3))
            .collect();
        let phase = Phase {
            name,
            seconds,
            p50_ms: percentile(&latencies, 0.5),
            p99_ms: percentile(&latencies, 0.99),
            max_ms: percentile(&latencies, 1.0),
            retries_per_s: (retries - retries_before) as f64 / seconds,
        };
        self.run.say(format!(
            "{name:>14}: p50 {:8.2} ms, p99 {:8.2} ms, max {:8.2} ms, {:6.0} retries/s, {seconds:.1} s",
            phase.p50_ms, phase.p99_ms, phase.max_ms, phase.retries_per_s
        ));
        self.done.push(phase);
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        self.scene.relay.stop()?;
        let (arrived, began) = (self.scene.arrived(), Instant::now());
        self.scene.relay.launch()?;
        self.scene.until(|scene| scene.arrived() > arrived).await?;
        let took = began.elapsed();
        self.run
            .say(format!("a new relay delivers after {took:.2?}"));
        self.scene.catch_up().await
    }
}
