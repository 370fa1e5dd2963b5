//! What one forgotten transaction costs everybody else, while others roll a million seqs back.

use std::time::Duration;

use outbox_postgres::Outbox;
use serde_json::{Value, json};
use sqlx::{Connection, PgConnection};

use crate::Run;
use crate::idle;
use crate::latency::{Latency, measure_after};
use crate::load::{Zipf, message};
use crate::rig::Rig;
use crate::stats::{median, round};

/// Seqs that nobody ever commits. Between a hundred of them lies one message that is delivered.
const BURNT: u64 = 1_000_000;
const PAIRS: usize = 3;

/// Runs the benchmark: latency and idle cost with those gaps open beside the same without, in turn.
pub async fn run(run: Run) -> anyhow::Result<Value> {
    let rig = Rig::start().await?;
    let seconds = run.size(20) as f64;
    let (mut plain, mut gaps) = (Vec::new(), Vec::new());
    for n in 0..PAIRS {
        let idle = async || idle::watch(run, &rig, "nothing open").await;
        let undisturbed = measure_after(&rig, &format!("plain{n}"), seconds, 0.0, idle).await?;
        run.say(format!("nothing open: {:.3?}", undisturbed.0));
        plain.push(undisturbed);

        let mut forgotten = PgConnection::connect(&rig.url).await?;
        let mut open = forgotten.begin().await?;
        let first = message(&mut Zipf::new(1, 1), 200);
        let before = async || {
            Outbox::default().enqueue(&mut open, first).await?;
            burn(&rig, run.size(BURNT)).await?;
            // The relay has read them, and has looked at the lock table.
            tokio::time::sleep(Duration::from_secs(2)).await;
            idle::watch(run, &rig, "gaps open").await
        };
        let disturbed = measure_after(&rig, &format!("gaps{n}"), seconds, 0.0, before).await?;
        run.say(format!("gaps open: {:.3?}", disturbed.0));
        gaps.push(disturbed);
        open.rollback().await?;
    }
    let p50 = |runs: &[(Latency, idle::Idle)]| median(&each(runs, |r| r.0.p50));
    let p99 = |runs: &[(Latency, idle::Idle)]| median(&each(runs, |r| r.0.p99));
    let cpu = |runs: &[(Latency, idle::Idle)]| median(&each(runs, |r| r.1.cpu_percent));
    Ok(json!({
        "bench": "gaps", "rolled_back": run.size(BURNT),
        "p50_ms": round(p50(&gaps)), "p50_ms_without": round(p50(&plain)),
        "ratio_p50": round(p50(&gaps) / p50(&plain)), "ratio_p99": round(p99(&gaps) / p99(&plain)),
        "idle_cpu_percent": round(cpu(&gaps)), "idle_cpu_percent_without": round(cpu(&plain)),
    }))
}

fn each<T>(runs: &[T], value: impl Fn(&T) -> f64) -> Vec<f64> {
    runs.iter().map(value).collect()
}

/// Takes seqs as transactions do that roll back, and commits one message in a hundred.
async fn burn(rig: &Rig, seqs: u64) -> anyhow::Result<()> {
    let rounds = seqs / 100;
    let text = format!(
        "do $$ begin for n in 1..{rounds} loop \
            perform nextval('outbox.message_seq') from generate_series(1, 99); \
            perform outbox.enqueue('bench', '{{}}'); commit; end loop; end $$"
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(text))
        .execute(&rig.pool)
        .await?;
    Ok(())
}
