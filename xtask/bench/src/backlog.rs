//! Whether a backlog of ten million messages drains into Kafka like one of a million.
//!
//! The table is filled once. Each run is a new relay process with a new destination, which starts at
//! the first message or before the last tenth.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use outbox_core::Start;
use outbox_tests::servers::{Server, kafka};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use serde_json::{Value, json};

use crate::Run;
use crate::load::TOPIC;
use crate::relay_process::RelayProcess;
use crate::rig::Rig;
use crate::stats::{median, round};

const ROUNDS: usize = 3;
const PARTITIONS: i32 = 6;

/// The longest wait for the cursor to move.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Writes the messages `$1` to `$2`, with 300 bytes each and 4,000 keys in turn.
const FILL: &str = "insert into outbox.message (id, topic, key, payload) \
     select lpad(to_hex(n), 32, '0')::uuid, $3, 'key-' || n % 4000, $4 \
       from generate_series($1::int8, $2::int8) n";

/// One drain.
#[derive(Clone, Copy)]
struct Drain {
    rate: f64,
    peak_mib: f64,
}

struct Bench {
    rig: Rig,
    kafka: Server,
    admin: AdminClient<DefaultClientContext>,
    last_seq: i64,
    /// Messages at the start of a drain that are not timed. The relay's start would otherwise slow
    /// the small backlog more than the large one.
    untimed: i64,
}

/// Runs the benchmark.
pub async fn run(run: Run) -> Result<Value> {
    let large = run.size(10_000_000).cast_signed();
    let small = large / 10;
    let rig = Rig::start().await?;
    run.say(format!("filling {large} messages"));
    fill(&rig, 1, large - small).await?;
    for n in 0..ROUNDS {
        rig.declare(&format!("small{n}"), Start::End).await?;
    }
    for n in 0..2 {
        rig.declare(&format!("warm{n}"), Start::End).await?;
    }
    fill(&rig, large - small + 1, large).await?;
    rig.settle_down().await?;
    let kafka = kafka::start_for_benchmark(&[("log.segment.delete.delay.ms", "0")])?;
    let mut config = ClientConfig::new();
    let bench = Bench {
        rig,
        admin: config.set("bootstrap.servers", kafka.address()).create()?,
        kafka,
        last_seq: large,
        untimed: small / 10,
    };
    for n in 0..2 {
        bench.drain(&format!("warm{n}"), small).await?;
    }
    let (mut smalls, mut larges) = (Vec::new(), Vec::new());
    for n in 0..ROUNDS {
        let mut sides = [("small", small, &mut smalls), ("large", large, &mut larges)];
        sides.rotate_left(n % 2);
        for (side, count, drains) in sides {
            let drain = bench.drain(&format!("{side}{n}"), count).await?;
            let Drain { rate, peak_mib } = drain;
            run.say(format!("{count}: {rate:.0} messages/s, {peak_mib:.1} MiB"));
            drains.push(drain);
        }
    }
    let [small_drain, large_drain] = [smalls, larges].map(|drains| Drain {
        rate: median(&drains.iter().map(|d| d.rate).collect::<Vec<_>>()),
        peak_mib: median(&drains.iter().map(|d| d.peak_mib).collect::<Vec<_>>()),
    });
    let figures = |count: i64, drain: Drain| {
        let (rate, peak) = (drain.rate.round(), round(drain.peak_mib));
        json!({ "messages": count, "msgs_per_s": rate, "peak_mib": peak })
    };
    Ok(json!({
        "bench": "backlog", "runs": ROUNDS,
        "small": figures(small, small_drain), "large": figures(large, large_drain),
        "ratio_rate": round(large_drain.rate / small_drain.rate),
        "ratio_memory": round(large_drain.peak_mib / small_drain.peak_mib),
    }))
}

async fn fill(rig: &Rig, first: i64, last: i64) -> Result<()> {
    const PARTITION: i64 = 1_000_000;
    for from in (first..=last).step_by(PARTITION as usize) {
        // No relay runs yet, so nothing else creates partitions.
        rig.number("select count(outbox.maintain_attach())").await?;
        let to = last.min(from + PARTITION - 1);
        let insert = sqlx::query(FILL).bind(from).bind(to).bind(TOPIC);
        insert.bind(vec![b'x'; 300]).execute(&rig.pool).await?;
    }
    let misplaced = rig.number("select outbox.default_rows()").await?;
    ensure!(misplaced == 0, "the default partition has messages");
    Ok(())
}

impl Bench {
    /// Drains the last `count` messages to a new topic, and deletes the topic.
    async fn drain(&self, name: &str, count: i64) -> Result<Drain> {
        let topic = NewTopic::new(name, PARTITIONS, TopicReplication::Fixed(1));
        let options = AdminOptions::new();
        let created = self.admin.create_topics(&[topic], &options).await?;
        ensure!(created.iter().all(Result::is_ok), "no topic: {created:?}");
        let broker = format!("kafka://{}?topic={name}", self.kafka.address());
        let mut relay = RelayProcess::start(&self.rig, name, &broker)?;
        let timed_from = self.last_seq - count + self.untimed;
        let first = self.wait_for(&relay, timed_from).await?;
        let began = Instant::now();
        let last = self.wait_for(&relay, self.last_seq).await?;
        let drain = Drain {
            rate: (last - first) as f64 / began.elapsed().as_secs_f64(),
            peak_mib: relay.peak_mib()?,
        };
        relay.stop()?;
        let records = self.rig.number("select count(*) from outbox.delivery");
        ensure!(records.await? == 0, "some messages were not sent");
        self.admin.delete_topics(&[name], &options).await?;
        Ok(drain)
    }

    /// Waits until the cursor has reached `seq`, and returns it.
    async fn wait_for(&self, relay: &RelayProcess, seq: i64) -> Result<i64> {
        let (mut known, mut moved) = (0, Instant::now());
        loop {
            let cursor = relay.cursor(&self.rig).await?;
            if cursor >= seq {
                return Ok(cursor);
            }
            if cursor > known {
                (known, moved) = (cursor, Instant::now());
            }
            let is_moving = moved.elapsed() < STALL_MAX;
            ensure!(is_moving, "stalled at {cursor}:\n{}", relay.log_tail());
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }
}
