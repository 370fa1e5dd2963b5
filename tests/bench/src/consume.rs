//! What it costs a consumer to apply each message exactly once, beside the same writes without an inbox.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use outbox_broker_adapters::{LogBroker, LogSource};
use outbox_consumer::Consumer;
use outbox_consumer::limits::{BATCH_RECORDS, QUEUE_RECORDS_MAX, WORKERS};
use outbox_core::{Record, Start};
use outbox_log_broker::{Log, LogOptions};
use outbox_postgres::PostgresInbox;
use serde_json::{Value, json};
use sqlx::Executor;
use sqlx::postgres::{PgConnection, PgPool};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::{NoContext, Timestamp, Uuid};

use crate::Run;
use crate::load::TOPIC;
use crate::rig::{Metered, Rig};
use crate::stats::{median, round};

/// The parts that can be run alone.
const ROWS: [&str; 4] = ["batches", "singles", "slow-key", "large-inbox"];

/// Ids in the large inbox; a tenth of them in the small one.
const MESSAGES: u64 = 10_000_000;
const PAYLOAD: usize = 200;
const ROUNDS: usize = 3;
/// Spare messages for each round: a consumer continues for a moment after it was asked to stop.
const OVERRUN: u64 = (2 * WORKERS * QUEUE_RECORDS_MAX) as u64;
/// The number of workers when each message is handled on its own.
const MANY_WORKERS: usize = 16;

/// One of a thousand keys, for which a handler takes a hundred times as long.
const SLOW_KEY: &[u8] = b"key-7";
const SLOW: Duration = Duration::from_millis(200);
const QUICK: Duration = Duration::from_millis(2);
/// Messages beside the slow key: three times what fits into the workers' queues, which would
/// otherwise hide its effect.
const BESIDE: u64 = 3 * (MANY_WORKERS * QUEUE_RECORDS_MAX) as u64;

/// The effect of a message is one row, and no constraint forbids a second one.
const TABLE: &str = "create table effect (n bigint generated always as identity primary key,
     message_id uuid not null, payload bytea not null)";
const EFFECT: &str = "insert into effect (message_id, payload) values ($1, $2)";
const EFFECTS: &str =
    "insert into effect (message_id, payload) select * from unnest($1::uuid[], $2::bytea[])";

/// Runs `rows` of the benchmark, or all of them.
pub async fn run(run: Run, rows: &[String]) -> anyhow::Result<Value> {
    if let Some(unknown) = rows.iter().find(|row| !ROWS.contains(&row.as_str())) {
        bail!("no row {unknown:?}: there are {}", ROWS.join(" "));
    }
    let [batches, singles, slow_key, large_inbox] =
        ROWS.map(|row| rows.is_empty() || rows.iter().any(|asked| asked == row));
    let messages = run.messages(MESSAGES);
    let (small, round_size) = (messages / 10, messages / 20);
    // The large inbox continues with the consumer of the batches, and is compared with it.
    let rounds = ROUNDS as u64 * (1 + u64::from(large_inbox));
    let stage = Stage::set(rounds * (round_size + OVERRUN)).await?;
    stage.fill_inbox(small).await?;
    let mut result = json!({ "bench": "consume", "inbox": small });
    if singles {
        let pair = stage.pairs(run, MANY_WORKERS, 1, round_size / 10).await?;
        result["tps"] = json!(pair.once.round());
        result["tps_bare"] = json!(pair.bare.round());
        result["ratio_one_a_transaction"] = json!(round(pair.once / pair.bare));
    }
    if slow_key {
        result["ratio_beside_a_slow_key"] = json!(round(stage.slow_key(run).await?));
    }
    if batches || large_inbox {
        let pair = stage.pairs(run, WORKERS, BATCH_RECORDS, round_size).await?;
        result["msgs_per_s"] = json!(pair.once.round());
        result["msgs_per_s_bare"] = json!(pair.bare.round());
        result["ratio"] = json!(round(pair.once / pair.bare));
        if large_inbox {
            run.say(format!("filling the inbox up to {messages} ids"));
            stage.fill_inbox(messages - small).await?;
            let large = stage.pairs(run, WORKERS, BATCH_RECORDS, round_size).await?;
            result["large_inbox"] = json!(messages);
            result["ratio_large_inbox"] = json!(round(large.once / pair.once));
            result["ratio_large_inbox_bare"] = json!(round(large.bare / pair.bare));
        }
    }
    Ok(result)
}

/// Messages a second, each the median of all rounds.
struct Pair {
    /// Of a consumer.
    once: f64,
    /// Of the same writes without an inbox.
    bare: f64,
}

/// A log to consume from, and a database.
struct Stage {
    rig: Rig,
    log: Arc<Log>,
    /// Holds the log.
    _folder: TempDir,
    /// Messages whose effect was written by the consumer that runs.
    applied: watch::Sender<u64>,
}

impl Stage {
    /// Puts at least `count` messages into the log.
    async fn set(count: u64) -> anyhow::Result<Self> {
        let (rig, folder) = (Rig::start().await?, tempfile::tempdir()?);
        let count = count.max(BESIDE * 2);
        rig.pour(count, PAYLOAD).await?;
        rig.declare("consumed", Start::Beginning).await?;
        let log = Log::open(LogOptions::new(folder.path().join("log")))?;
        let broker = Metered::new(Arc::new(LogBroker::new(log.clone())));
        let relay = rig.relay_into("consumed", broker).await?;
        relay.broker.wait_for(count).await?;
        relay.stop().await?;
        rig.pool.execute(TABLE).await?;
        Ok(Self {
            rig,
            log,
            _folder: folder,
            applied: watch::Sender::new(0),
        })
    }

    /// Adds `count` ids of the last days to what the consumers of [`Stage::pairs`] have applied.
    async fn fill_inbox(&self, count: u64) -> anyhow::Result<()> {
        let since = chrono::Utc::now().timestamp() as u64 - 7 * 86_400;
        let row = |n| {
            let id = Uuid::new_v7(Timestamp::from_unix(NoContext, since + n / 100, 0));
            format!("{}\t{id}\n", name(BATCH_RECORDS))
        };
        let table = "outbox.inbox (consumer, message_id)";
        self.rig.copy(table, count, row).await?;
        self.rig
            .pool
            .execute("vacuum (analyze) outbox.inbox")
            .await?;
        Ok(())
    }

    /// Alternates between a consumer with this number of workers and batch size, and the same
    /// writes without an inbox.
    async fn pairs(
        &self,
        run: Run,
        workers: usize,
        batch: usize,
        count: u64,
    ) -> anyhow::Result<Pair> {
        let (mut once, mut bare) = (Vec::new(), Vec::new());
        for n in 0..ROUNDS {
            self.clear().await?;
            bare.push(self.bare(workers, batch, count).await?);
            self.clear().await?;
            let applied = self.applied.clone();
            let consumer = self.consumer(&name(batch), workers).batch(batch);
            let consumer = consumer.on_batch(TOPIC, move |records, mut tx| {
                let applied = applied.clone();
                async move {
                    write(&mut tx, &records).await?;
                    applied.send_modify(|n| *n += records.len() as u64);
                    Ok(())
                }
            });
            once.push(self.rate(consumer, count).await?);
            run.say(format!(
                "{workers} workers, {batch} a transaction: {:.0} msg/s, bare {:.0} msg/s",
                once[n], bare[n]
            ));
        }
        Ok(Pair {
            once: median(&once),
            bare: median(&bare),
        })
    }

    /// Returns the rate of the other keys beside a slow key, divided by their rate beside a normal
    /// one. Handlers only sleep, as in a remote call, so any interference comes from the consumer.
    async fn slow_key(&self, run: Run) -> anyhow::Result<f64> {
        let mut ratios = Vec::new();
        for n in 0..ROUNDS {
            let quick = self.beside(format!("quick{n}"), QUICK).await?;
            let slow = self.beside(format!("slow{n}"), SLOW).await?;
            run.say(format!(
                "beside a slow key {slow:.0} msg/s, without it {quick:.0} msg/s"
            ));
            ratios.push(slow / quick);
        }
        Ok(median(&ratios))
    }

    /// The rate of all other keys while a handler takes `time` for [`SLOW_KEY`].
    async fn beside(&self, name: String, time: Duration) -> anyhow::Result<f64> {
        let applied = self.applied.clone();
        let consumer = self.consumer(&name, MANY_WORKERS).batch(BATCH_RECORDS);
        let consumer = consumer.on(TOPIC, move |record, _tx| {
            let applied = applied.clone();
            async move {
                let is_other = record.key.as_deref() != Some(SLOW_KEY);
                sleep(if is_other { QUICK } else { time }).await;
                applied.send_modify(|n| *n += u64::from(is_other));
                Ok(())
            }
        });
        self.rate(consumer, BESIDE).await
    }

    fn consumer(&self, name: &str, workers: usize) -> Consumer<PostgresInbox> {
        let source = Arc::new(LogSource::new(self.log.clone()));
        let inbox = PostgresInbox::new(self.rig.pool.clone());
        Consumer::new(source, inbox).name(name).workers(workers)
    }

    /// Messages a second of `consumer`, from its first ones on, until it has applied `count` more.
    async fn rate(&self, consumer: Consumer<PostgresInbox>, count: u64) -> anyhow::Result<f64> {
        self.applied.send_replace(0);
        let shutdown = CancellationToken::new();
        let mut running = tokio::spawn(consumer.run(shutdown.clone()));
        let mut applied = self.applied.subscribe();
        let measured = async {
            let first = *applied.wait_for(|n| *n > 0).await?;
            let began = Instant::now();
            let last = *applied.wait_for(|n| *n >= first + count).await?;
            anyhow::Ok((last - first) as f64 / began.elapsed().as_secs_f64())
        };
        let rate = tokio::select! {
            rate = measured => rate?,
            ended = &mut running => bail!("the consumer ended by itself: {ended:?}"),
        };
        shutdown.cancel();
        running.await??;
        let twice = "select count(*) - count(distinct message_id) from effect";
        let twice = self.rig.number(twice).await?;
        ensure!(twice == 0, "{twice} messages were applied twice");
        Ok(rate)
    }

    /// Rows a second of `workers` clients that write `batch` of them in each transaction.
    async fn bare(&self, workers: usize, batch: usize, count: u64) -> anyhow::Result<f64> {
        let each = (count as usize).div_ceil(workers * batch);
        let began = Instant::now();
        let mut clients = JoinSet::new();
        for _ in 0..workers {
            clients.spawn(insert(self.rig.pool.clone(), each, batch));
        }
        while let Some(ended) = clients.join_next().await {
            ended??;
        }
        Ok((each * workers * batch) as f64 / began.elapsed().as_secs_f64())
    }

    /// No round pays for the one before.
    async fn clear(&self) -> anyhow::Result<()> {
        for sql in ["truncate effect", "checkpoint"] {
            self.rig.pool.execute(sql).await?;
        }
        Ok(())
    }
}

/// The consumer of [`Stage::pairs`] with `batch` records in a transaction.
fn name(batch: usize) -> String {
    format!("batches-of-{batch}")
}

/// What a handler writes.
async fn write(tx: &mut PgConnection, records: &[Arc<Record>]) -> sqlx::Result<()> {
    let ids = records.iter().filter_map(|record| record.id).collect();
    let payloads = records.iter().map(|record| &record.payload[..]).collect();
    write_rows(tx, ids, payloads).await
}

async fn write_rows(
    tx: &mut PgConnection,
    ids: Vec<Uuid>,
    payloads: Vec<&[u8]>,
) -> sqlx::Result<()> {
    let insert = match (&ids[..], &payloads[..]) {
        ([id], [payload]) => sqlx::query(EFFECT).bind(*id).bind(*payload),
        _ => sqlx::query(EFFECTS).bind(ids).bind(payloads),
    };
    insert.execute(tx).await?;
    Ok(())
}

/// Writes the same rows without a consumer.
async fn insert(pool: PgPool, transactions: usize, batch: usize) -> sqlx::Result<()> {
    let payload = [b'x'; PAYLOAD];
    for _ in 0..transactions {
        let ids = (0..batch).map(|_| Uuid::now_v7()).collect();
        let mut tx = pool.begin().await?;
        write_rows(&mut tx, ids, vec![&payload; batch]).await?;
        tx.commit().await?;
    }
    Ok(())
}
