//! The server's CPU time with the relay behind PgBouncer, against direct connections.
//!
//! Both sides use the delayed link. The busy figure includes the writers, which connect directly.

use std::time::Instant;

use anyhow::Result;

use super::relay::Relay;
use super::{Report, Scene, idle, latency};
use crate::link::{TO_DATABASE, delayed, pooler};

const RUNS: usize = 3;

pub async fn run(scene: &Scene, relay: &mut Relay, report: &mut Report) -> Result<()> {
    let tenants = &scene.tenants;
    let pooler = pooler(&tenants.url("postgres", None)?).await?;
    let sides = [
        ("direct", tenants.url("{store}", Some(TO_DATABASE))?),
        (
            "pooled",
            delayed(&pooler.url("{store}"), Some(TO_DATABASE))?,
        ),
    ];
    for _ in 0..RUNS {
        for (side, url) in &sides {
            relay.serve_at(url, tenants.count()).await?;
            report.add("pooled-idle", side, idle::with_relay(scene, relay).await?);
            let (before, began) = (tenants.cpu_seconds().await?, Instant::now());
            let mut busy = latency::shared(scene, relay).await?;
            let share = (tenants.cpu_seconds().await? - before) / began.elapsed().as_secs_f64();
            busy.push(("server_cpu_percent".to_owned(), share * 100.0));
            report.add("pooled-busy", side, busy);
            relay.stop()?;
        }
    }
    Ok(())
}
