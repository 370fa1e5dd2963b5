//! Whether a backlog of ten million messages drains into Kafka like one of a million.
//!
//! The table is filled once. Each drain is a new relay process with a new destination, which starts
//! at the first message or before the last tenth. The large drain runs between the small ones, so
//! that a drift of the machine's speed affects both sides.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use outbox_core::Start;
use outbox_tests::servers::{Server, kafka};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use serde_json::{Value, json};

use crate::Run;
use crate::load::TOPIC;
use crate::probe::{cpu_seconds, with_children};
use crate::relay_process::RelayProcess;
use crate::rig::{Rig, outbox};
use crate::stats::round;

/// Small drains that warm Kafka up, and those that are measured.
const WARM_UPS: usize = 3;
const SMALL_DRAINS: usize = 6;

const PARTITIONS: i32 = 6;

/// Kafka keeps only the last 32 MiB of a partition. It would otherwise write gigabytes to disk in
/// the large drain, while a small drain's topic is deleted before it leaves the page cache.
const KAFKA: [(&str, &str); 5] = [
    ("log.segment.bytes", "16777216"),
    ("log.retention.bytes", "33554432"),
    ("log.retention.check.interval.ms", "500"),
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "0"),
];

/// Writes the messages `$1` to `$2`, with 300 bytes each and 4,000 keys in turn.
const FILL: &str = "insert into outbox.message (id, topic, key, payload) \
     select lpad(to_hex(n), 32, '0')::uuid, $3, 'key-' || n % 4000, $4 \
       from generate_series($1::int8, $2::int8) n";

/// The cursor at one instant, and the CPU seconds of the relay, PostgreSQL and Kafka until then.
#[derive(Clone, Copy)]
struct Mark {
    at: Instant,
    cursor: i64,
    cpu: [f64; 3],
}

/// The sum of some timed ranges.
#[derive(Default)]
struct Cost {
    messages: f64,
    seconds: f64,
    cpu: [f64; 3],
    peak_mib: f64,
}

struct Bench {
    run: Run,
    rig: Rig,
    postmaster: u32,
    kafka: Server,
    admin: AdminClient<DefaultClientContext>,
    last_seq: i64,
    /// The size of the small backlog. A drain reports its cost after each range of this size.
    small: i64,
}

/// Runs the benchmark.
pub async fn run(run: Run) -> Result<Value> {
    let large = run.size(10_000_000).cast_signed();
    let small = large / 10;
    let (rig, began) = (Rig::start().await?, Instant::now());
    run.say(format!("filling {large} messages"));
    fill(&rig, 1, large - small).await?;
    let warm_ups = (0..WARM_UPS).map(|n| format!("warm-up{n}"));
    let smalls: Vec<_> = (0..SMALL_DRAINS).map(|n| format!("small{n}")).collect();
    for name in warm_ups.clone().chain(smalls.clone()) {
        rig.declare(&name, Start::End).await?;
    }
    fill(&rig, large - small + 1, large).await?;
    rig.settle_down().await?;
    run.say(format!("filled in {:.0?}", began.elapsed()));
    let kafka = kafka::start_for_benchmark(&KAFKA)?;
    let mut config = ClientConfig::new();
    let bench = Bench {
        run,
        postmaster: rig.postmaster().await?,
        rig,
        admin: config.set("bootstrap.servers", kafka.address()).create()?,
        kafka,
        last_seq: large,
        small,
    };
    for name in warm_ups {
        bench.drain(&name, small, &mut Cost::default()).await?;
    }
    let (mut of_small, mut of_large) = (Cost::default(), Cost::default());
    for (n, name) in smalls.iter().enumerate() {
        if n == SMALL_DRAINS / 2 {
            bench.drain("large", large, &mut of_large).await?;
        }
        bench.drain(name, small, &mut of_small).await?;
    }
    Ok(json!({
        "bench": "backlog", "runs": SMALL_DRAINS,
        "small": of_small.figures(small), "large": of_large.figures(large),
        "ratio_rate": round(of_large.rate() / of_small.rate()),
        "ratio_memory": round(of_large.peak_mib / of_small.peak_mib),
    }))
}

/// Writes the messages `first` to `last`, then vacuums and checkpoints.
pub async fn fill(rig: &Rig, first: i64, last: i64) -> Result<()> {
    const PARTITION: i64 = 1_000_000;
    let insert = |from: i64, to: i64| {
        let insert = sqlx::query(FILL).bind(from).bind(to).bind(TOPIC);
        insert.bind(vec![b'x'; 300]).execute(&rig.pool)
    };
    for from in (first..=last).step_by(PARTITION as usize) {
        // No relay runs yet, so nothing else creates partitions.
        rig.number("select count(outbox.maintain_attach())").await?;
        let to = last.min(from + PARTITION - 1);
        let half = from.midpoint(to);
        tokio::try_join!(insert(from, half), insert(half + 1, to))?;
        // The rows are still in shared buffers, so each page is written once. The checkpoint also
        // lets the next partition reuse the WAL files.
        for sql in ["vacuum outbox.message", "checkpoint"] {
            sqlx::query(sql).execute(&rig.pool).await?;
        }
    }
    let misplaced = rig.number("select outbox.default_rows()").await?;
    ensure!(misplaced == 0, "the default partition has messages");
    Ok(())
}

impl Cost {
    fn add(&mut self, from: Mark, to: Mark) {
        self.messages += (to.cursor - from.cursor) as f64;
        self.seconds += (to.at - from.at).as_secs_f64();
        self.cpu = std::array::from_fn(|n| self.cpu[n] + to.cpu[n] - from.cpu[n]);
    }

    fn rate(&self) -> f64 {
        self.messages / self.seconds
    }

    fn cpu_micros(&self) -> [f64; 3] {
        self.cpu.map(|seconds| seconds * 1e6 / self.messages)
    }

    fn figures(&self, count: i64) -> Value {
        let [relay, postgres, kafka] = self.cpu_micros().map(round);
        json!({
            "messages": count, "msgs_per_s": self.rate().round(), "peak_mib": round(self.peak_mib),
            "relay_cpu_us": relay, "postgres_cpu_us": postgres, "kafka_cpu_us": kafka,
        })
    }
}

impl Bench {
    /// Drains the last `count` messages to a new topic, adds the cost to `sum`, and deletes the topic.
    async fn drain(&self, name: &str, count: i64, sum: &mut Cost) -> Result<()> {
        let topic = NewTopic::new(name, PARTITIONS, TopicReplication::Fixed(1));
        let options = AdminOptions::new();
        let created = self.admin.create_topics(&[topic], &options).await?;
        ensure!(created.iter().all(Result::is_ok), "no topic: {created:?}");
        let broker = format!("kafka://{}?topic={name}", self.kafka.address());
        let mut relay = RelayProcess::start(&outbox()?, &self.rig, name, &broker)?;
        let start = self.last_seq - count;
        // The relay's start is not timed: it would slow the small backlog more than the large one.
        let mut from = self.mark(&relay, start + self.small / 10).await?;
        for range in 1..=count / self.small {
            let to = self.mark(&relay, start + range * self.small).await?;
            sum.add(from, to);
            self.report(name, from, to);
            from = to;
        }
        sum.peak_mib = sum.peak_mib.max(relay.peak_mib()?);
        relay.stop()?;
        let records = self.rig.number("select count(*) from outbox.delivery");
        ensure!(records.await? == 0, "some messages were not sent");
        self.admin.delete_topics(&[name], &options).await?;
        Ok(())
    }

    fn report(&self, name: &str, from: Mark, to: Mark) {
        let mut cost = Cost::default();
        cost.add(from, to);
        let (rate, [relay, postgres, kafka]) = (cost.rate(), cost.cpu_micros());
        self.run.say(format!(
            "{name:>8} to {:8}: {rate:6.0} messages/s, CPU µs per message: relay {relay:.2}, \
             PostgreSQL {postgres:.2}, Kafka {kafka:.2}",
            to.cursor
        ));
    }

    /// Waits until the cursor has reached `seq`.
    async fn mark(&self, relay: &RelayProcess, seq: i64) -> Result<Mark> {
        let cursor = relay.wait_for(&self.rig, seq).await?;
        let kafka = self.kafka.pid().context("Kafka has exited")?;
        let postgres = with_children(self.postmaster);
        Ok(Mark {
            at: Instant::now(),
            cursor,
            cpu: [&[relay.pid()?][..], &postgres, &[kafka]].map(cpu_seconds),
        })
    }
}
