//! Whether the dashboard is as fast with ten million messages as with one million, what an open
//! page costs a relay, and how large the first load is.

mod page;
mod store;

use std::time::Instant;

use anyhow::{Result, ensure};
use outbox_core::Start;
use serde_json::{Map, Value, json};

use crate::Run;
use crate::drain::drain_into;
use crate::rig::Rig;
use crate::stats::{median, round};
use page::Ui;
use store::Filled;

/// Requests for each view at each size.
const REQUESTS: usize = 15;
/// Drains with an open page, and without a dashboard.
const DRAINS: usize = 3;

/// Runs the benchmark.
pub async fn run(run: Run) -> Result<Value> {
    let count = run.messages(10_000_000).cast_signed();
    ensure!(count >= 10_000, "--messages must be at least 10000");
    run.say(format!("filling {} and {count} messages", count / 10));
    let (small, large) = tokio::try_join!(Filled::new(count / 10), Filled::new(count))?;
    let uis = [Ui::start(&small.rig).await?, Ui::start(&large.rig).await?];
    let paths = [views(&small, &uis[0]).await?, views(&large, &uis[1]).await?];

    let (mut figures, mut worst) = (Map::new(), 0.0_f64);
    for ((name, small), (_, large)) in paths[0].iter().zip(&paths[1]) {
        let [small, large] = compare(&uis, [small, large], REQUESTS).await?;
        run.say(format!("{name}: {small:.1} ms, {large:.1} ms"));
        worst = worst.max(large / small);
        figures.insert((*name).to_owned(), pair(small, large));
    }
    // Pages get these results from a background task, whose work grows with the dead messages.
    let mut background = Map::new();
    for name in ["overview", "failures", "doctor"] {
        let path = format!("{name}?fresh=true");
        let [small, large] = compare(&uis, [&path, &path], 3).await?;
        run.say(format!(
            "{name}, in the background: {small:.0} ms, {large:.0} ms"
        ));
        background.insert(name.to_owned(), pair(small, large));
    }
    let (compressed, plain) = uis[0].first_load().await?;
    drop((uis, small));

    let [alone, watched] = drains(run, &large).await?;
    Ok(json!({
        "bench": "ui",
        "messages": count,
        "dead": count / store::DEAD_EVERY,
        "views": figures,
        "ratio_worst_view": round(worst),
        "background": background,
        "drain_msgs_per_s": alone.round(),
        "drain_watched_msgs_per_s": watched.round(),
        "ratio_drain": round(watched / alone),
        "first_load_bytes": compressed,
        "first_load_uncompressed_bytes": plain,
    }))
}

fn pair(small: f64, large: f64) -> Value {
    json!({ "small_ms": round(small), "large_ms": round(large), "ratio": round(large / small) })
}

/// Returns the request of each view. Searches that find nothing go as far as they may.
async fn views(store: &Filled, ui: &Ui) -> Result<Vec<(&'static str, String)>> {
    let failures = ui.json("failures").await?;
    let dead = store.count / store::DEAD_EVERY;
    ensure!(failures["total"] == dead, "not {dead} failures: {failures}");
    let group = failures["failures"][0]["id"].as_str().unwrap_or_default();
    let (old, time) = store.message(store.count / 2).await?;
    let until = time.to_rfc3339_opts(chrono::SecondsFormat::Secs, true);
    ui.json("doctor").await?;
    Ok(vec![
        ("overview", "overview".to_owned()),
        ("history_72h", "history?range=72h".to_owned()),
        ("doctor", "doctor".to_owned()),
        ("messages", "messages".to_owned()),
        ("search_id", format!("messages?id={old}")),
        ("search_key", "messages?key=absent".to_owned()),
        ("search_topic", "messages?topic=absent.*".to_owned()),
        ("search_dead", "messages?state=dead".to_owned()),
        ("search_retrying", "messages?state=retrying".to_owned()),
        ("search_time", format!("messages?until={until}")),
        ("search_text", "messages?text=absent".to_owned()),
        ("message", format!("messages/{old}")),
        ("failures", "failures".to_owned()),
        ("failure", format!("failures/{group}")),
        ("reconcile", "reconciliations".to_owned()),
        ("audit", "audit".to_owned()),
    ])
}

/// Returns the median milliseconds at both sizes. The order alternates.
async fn compare(uis: &[Ui; 2], paths: [&String; 2], requests: usize) -> Result<[f64; 2]> {
    let mut times = [Vec::new(), Vec::new()];
    for turn in 0..requests * 2 {
        let side = (turn + turn / 2) % 2;
        let began = Instant::now();
        uis[side].get(&format!("api/v1/{}", paths[side])).await?;
        times[side].push(began.elapsed().as_secs_f64() * 1_000.0);
    }
    Ok(times.map(|times| median(&times)))
}

/// Returns the median rates of draining half of the messages, alone and with the overview open.
async fn drains(run: Run, store: &Filled) -> Result<[f64; 2]> {
    let (rig, half): (&Rig, _) = (&store.rig, store.count / 2);
    let (_, middle) = store.message(half).await?;
    let mut rates = [Vec::new(), Vec::new()];
    for turn in 0..DRAINS * 2 {
        let (side, name) = ((turn + turn / 2) % 2, format!("drain{turn}"));
        rig.declare(&name, Start::At(middle)).await?;
        let drain = drain_into(rig, &name, rig.log()?, half.cast_unsigned());
        let rate = match side {
            0 => drain.await?,
            _ => {
                let ui = Ui::start(rig).await?;
                ui.open_overview().await?;
                tokio::select! {
                    rate = drain => rate?,
                    ended = ui.watch_overview() => match ended? {},
                }
            }
        };
        run.say(format!(
            "drain {}: {rate:.0} messages/s",
            ["alone", "watched"][side]
        ));
        rates[side].push(rate);
        rig.forget_logs()?;
    }
    Ok(rates.map(|rates| median(&rates)))
}
