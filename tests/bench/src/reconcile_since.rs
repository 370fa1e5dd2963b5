//! What `outbox reconcile --since` costs for the same messages after ten times the history.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chrono::{TimeDelta, Utc};
use outbox_broker_adapters::connect;
use outbox_broker_kit::testing::{batch, pending};
use outbox_core::Pending;
use outbox_tests::servers::kafka;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Map, Value, json};
use tokio::task::block_in_place;
use uuid::Uuid;

use crate::Run;
use crate::load::TOPIC;
use crate::probe::{cpu_seconds, with_children};
use crate::rig::{Rig, outbox};
use crate::stats::round;

const ROWS: [&str; 3] = ["kafka", "log", "inbox"];
/// The larger history. The smaller one is a tenth of it.
const HISTORY: u64 = 2_000_000;
const WINDOW: u64 = 1_000;
/// The kernel counts CPU time in steps of 10 ms, so a figure is the mean of several runs.
const ROUNDS: u32 = 10;
const PAYLOAD: &[u8] = &[b'x'; 100];
const AGE: TimeDelta = TimeDelta::days(2);

/// Runs the benchmark.
pub async fn run(run: Run, rows: &[String]) -> Result<Value> {
    let unknown = rows.iter().find(|row| !ROWS.contains(&row.as_str()));
    ensure!(unknown.is_none(), "no row {unknown:?}: there are {ROWS:?}");
    let is_chosen = |row: &&str| rows.is_empty() || rows.iter().any(|chosen| chosen == row);
    let rows: Vec<_> = ROWS.into_iter().filter(is_chosen).collect();
    let sizes = [run.messages(HISTORY) / 10, run.messages(HISTORY)];
    let small = measure(&rows, sizes[0]).await?;
    let large = measure(&rows, sizes[1]).await?;
    let mut results = Map::new();
    for ((row, small), large) in rows.into_iter().zip(small).zip(large) {
        let result = json!({
            "command_ms": [round(small[0]), round(large[0])],
            "database_ms": [round(small[1]), round(large[1])],
            "kafka_ms": [round(small[2]), round(large[2])],
            "ratio": round(large.iter().sum::<f64>() / small.iter().sum::<f64>()),
        });
        run.say(format!("{row}: {result}"));
        results.insert(row.to_owned(), result);
    }
    Ok(json!({"bench": "reconcile-since", "window": WINDOW, "history": sizes, "rows": results}))
}

/// Returns, for each row, the CPU milliseconds of one run in the command, PostgreSQL and Kafka.
async fn measure(rows: &[&str], history: u64) -> Result<Vec<[f64; 3]>> {
    let rig = Rig::start().await?;
    let kafka = rows
        .contains(&"kafka")
        .then(|| block_in_place(kafka::start));
    let kafka = kafka.transpose()?;
    let log = format!("log:{}", rig.dir.path().join("log").display());
    let mut brokers = vec![("log", log.as_str())];
    let kafka_url = kafka
        .as_ref()
        .map(|server| format!("kafka://{}", server.address()));
    brokers.extend(kafka_url.as_deref().map(|url| ("kafka", url)));
    fill_outbox(&rig, history).await?;
    if rows.contains(&"log") {
        fill_log(&log, history).await?;
    }
    if let Some(url) = &kafka_url {
        fill_kafka(url, history).await?;
    }
    send_window(&rig, &brokers).await?;
    rig.settle_down().await?;

    let postmaster = rig.postmaster().await?;
    let kafka_pid = kafka.as_ref().and_then(|server| server.pid());
    // This process only waits, so its time is that of its children.
    let cpu = || {
        let (own, database) = ([std::process::id()], with_children(postmaster));
        [&own, &database[..], kafka_pid.as_slice()].map(cpu_seconds)
    };
    let mut all = Vec::new();
    for row in rows {
        let ledger = match *row {
            "inbox" => vec!["-d", "log", "--inbox", &rig.url],
            broker => vec!["-d", broker],
        };
        // It warms the caches, and the JVM.
        (0..3).try_for_each(|_| compare(&rig, &ledger))?;
        let before = cpu();
        (0..ROUNDS).try_for_each(|_| compare(&rig, &ledger))?;
        let after = cpu();
        let mut used = [0, 1, 2].map(|n| (after[n] - before[n]) * 1e3 / f64::from(ROUNDS));
        if *row != "kafka" {
            used[2] = 0.0;
        }
        all.push(used);
    }
    Ok(all)
}

/// Writes old messages with UUIDv7 ids of their time.
async fn fill_outbox(rig: &Rig, count: u64) -> Result<()> {
    let began = Utc::now() - AGE;
    for from in (0..count).step_by(1_000_000) {
        let attach = "select count(*) from generate_series(1, 16) where outbox.maintain_attach() is not null";
        rig.number(attach).await?;
        let line = |n: u64| {
            let at = began + TimeDelta::milliseconds((from + n) as i64);
            let id = (at.timestamp_millis() as u128) << 80 | 0x7000_8000 << 48;
            format!("{}\t{TOPIC}\tx\t{}\n", Uuid::from_u128(id), at.to_rfc3339())
        };
        let table = "outbox.message (id, topic, payload, created_at)";
        rig.copy(table, (count - from).min(1_000_000), line).await?;
    }
    Ok(())
}

async fn fill_log(address: &str, count: u64) -> Result<()> {
    let (log, created_at) = (connect(address).await?, Utc::now() - AGE);
    // An id of today on an old record would look like a slow clock, and refute the seek.
    let id = (created_at.timestamp_millis() as u128) << 80 | 0x7000_8000 << 48;
    let message = |seq: i64| Pending {
        id: Uuid::from_u128(id | seq as u128),
        payload: PAYLOAD.into(),
        created_at,
        ..pending(seq, TOPIC, Some(&format!("key-{}", seq % 1_000)))
    };
    for from in (0..count as i64).step_by(5_000) {
        let messages = (from + 1..=(count as i64).min(from + 5_000)).map(message);
        let answer = log.publish(&batch("history", 1, messages.collect())).await;
        answer.into_result()?;
    }
    Ok(())
}

/// The relay stamps a record with the current time, so another client writes the old ones.
async fn fill_kafka(url: &str, count: u64) -> Result<()> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", url.trim_start_matches("kafka://"));
    let admin: AdminClient<_> = config.create()?;
    let topic = NewTopic::new(TOPIC, 16, TopicReplication::Fixed(1));
    let created = admin.create_topics(&[topic], &AdminOptions::new()).await?;
    ensure!(created.iter().all(Result::is_ok), "no topic: {created:?}");
    let producer: BaseProducer = config.create()?;
    let time = (Utc::now() - AGE).timestamp_millis();
    block_in_place(|| {
        for n in 1..=count {
            let record = BaseRecord::<(), _>::to(TOPIC)
                .payload(PAYLOAD)
                .timestamp(time);
            let record = record.partition((n % 16) as i32);
            producer.send(record).map_err(|(error, _)| error)?;
            if n % 50_000 == 0 || n == count {
                producer.flush(Duration::from_secs(60))?;
            }
        }
        let held = (0..16).map(|partition| {
            let marks =
                producer
                    .client()
                    .fetch_watermarks(TOPIC, partition, Duration::from_secs(60));
            marks.map(|(_, end)| end)
        });
        let held = held.sum::<Result<i64, _>>()?;
        ensure!(held as u64 == count, "Kafka has {held} of {count} records");
        Ok(())
    })
}

/// Sends the window's messages, of which half have random ids, and fills the inbox with everything.
async fn send_window(rig: &Rig, brokers: &[(&str, &str)]) -> Result<()> {
    let mut config = format!("[store]\nurl = {:?}\n", rig.url);
    for (name, broker) in brokers {
        config += &format!(
            "[[destination]]\nname = {name:?}\ntopics = [\"*\"]\nbroker = {broker:?}\nstart = \"end\"\n"
        );
    }
    std::fs::write(rig.dir.path().join("outbox.toml"), config)?;
    command(rig, &["relay", "--once"])?;
    let enqueue = "select outbox.enqueue($1, to_jsonb(n), key => 'key-' || n, \
                   id => case when n % 2 = 0 then gen_random_uuid() end) from generate_series(1, $2) n";
    let enqueue = sqlx::query(enqueue).bind(TOPIC).bind(WINDOW as i64);
    enqueue.execute(&rig.pool).await?;
    command(rig, &["relay", "--once"])?;
    let apply = "insert into outbox.inbox select 'billing', id, created_at from outbox.message";
    sqlx::query(apply).execute(&rig.pool).await?;
    Ok(())
}

fn compare(rig: &Rig, ledger: &[&str]) -> Result<()> {
    let arguments = [&["reconcile", "--since", "1h", "--json"], ledger].concat();
    let report: Value = serde_json::from_slice(&command(rig, &arguments)?)?;
    ensure!(report["ledgers"][0]["arrived"] == WINDOW, "{report}");
    Ok(())
}

/// Runs `outbox`, which must succeed, and returns its output.
fn command(rig: &Rig, arguments: &[&str]) -> Result<Vec<u8>> {
    let mut command = Command::new(outbox()?);
    command.args(arguments).current_dir(rig.dir.path());
    let output = block_in_place(|| command.output()).context("run outbox")?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(output.stdout)
}
