//! A consumer for fault tests, whose handler fails, stalls and panics at random.
//!
//! ```console
//! $ moody_consumer postgres://…/shop log://127.0.0.1:9092 'orders.*' billing 42
//! ```
//!
//! Arguments: the database with the inbox, the broker, which topics, the group, the seed of its
//! faults. Start as many as you like for one group, each with a seed of its own; SIGTERM stops one
//! gracefully.
//!
//! Each application is a row of the table `applied_message`, in the transaction of its inbox row.
//! Nothing there is unique, so that a message that is applied twice is there twice; `n` rises in
//! the order in which the messages of a key were applied. Nothing becomes a dead letter: what fails
//! is tried until it passes. `RUST_LOG` selects what it logs.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use outbox_consumer::{Consumer, HandlerError};
use outbox_core::{Record, RetryPolicy};
use outbox_postgres::PostgresInbox;
use outbox_tests::seed::Seed;
use rand::RngExt;
use sqlx::postgres::{PgConnection, PgPool, PgPoolOptions};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The lock keeps two instances that start together from racing to create the table.
const TABLE: &str = "begin;
    select pg_advisory_xact_lock(hashtext('applied_message'));
    create table if not exists applied_message (
        n bigint generated always as identity primary key,
        message_id text, topic text not null, partition int not null, log_offset bigint not null,
        key text, bytes int not null, head text not null,
        pid int not null, applied_at timestamptz not null default clock_timestamp());
    commit";

const INSERT: &str = "insert into applied_message
    (message_id, topic, partition, log_offset, key, bytes, head, pid)
    values ($1, $2, $3, $4, $5, $6, $7, $8)";

/// The table keeps this many bytes of each payload, as far as they are text.
const HEAD_BYTES: usize = 200;
/// The longest period in which one group of keys fails.
const SPELL_MAX: Duration = Duration::from_secs(8);
/// The number of those groups.
const PARTS: u64 = 8;

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [database, broker, topics, group, seed] = &arguments[..] else {
        bail!("usage: moody_consumer DATABASE_URL BROKER_URL TOPIC_PATTERN GROUP SEED");
    };
    let faults = Faults::new(seed.parse().context("the seed is a number")?);
    let pool = prepare(database).await?;
    let source = outbox_broker_adapters::source(broker, group).await?;
    let faults = Arc::new(Mutex::new(faults));
    Consumer::new(source, PostgresInbox::new(pool))
        .name(group)
        .batch(256)
        .retry(stubborn())
        .on(topics, move |record, mut tx| {
            let mut faults = faults.lock().unwrap_or_else(PoisonError::into_inner);
            let fault = faults.of(&record);
            async move {
                // Some fail before they wrote anything, most after.
                if fault != Fault::FailingBeforeWrite {
                    insert(&record, &mut tx).await?;
                }
                fault.act().await
            }
        })
        .run(until_terminated()?)
        .await?;
    Ok(())
}

/// The inbox and the table. A server that is being killed may take a while.
async fn prepare(database: &str) -> Result<PgPool> {
    let pool = PgPoolOptions::new().max_connections(8);
    let pool = pool.connect_lazy(database)?;
    loop {
        let prepared = async {
            PostgresInbox::new(pool.clone()).migrate().await?;
            sqlx::raw_sql(TABLE).execute(&pool).await?;
            anyhow::Ok(())
        };
        match prepared.await {
            Ok(()) => return Ok(pool),
            Err(error) => tracing::warn!("waiting for the database: {error:#}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn until_terminated() -> Result<CancellationToken> {
    let (stop, mut terminate) = (CancellationToken::new(), signal(SignalKind::terminate())?);
    let token = stop.clone();
    tokio::spawn(async move {
        terminate.recv().await;
        token.cancel();
    });
    Ok(stop)
}

fn stubborn() -> RetryPolicy {
    RetryPolicy {
        initial: Duration::from_millis(50),
        max: Duration::from_secs(3),
        max_attempts: None,
        ..RetryPolicy::default()
    }
}

async fn insert(record: &Record, connection: &mut PgConnection) -> Result<(), HandlerError> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace('\0', "");
    let head = &record.payload[..record.payload.len().min(HEAD_BYTES)];
    sqlx::query(INSERT)
        .bind(record.id.map(|id| id.to_string()))
        .bind(&*record.partition.topic)
        .bind(record.partition.partition)
        .bind(record.offset)
        .bind(record.key.as_deref().map(text))
        .bind(record.payload.len() as i32)
        .bind(text(head))
        .bind(std::process::id().cast_signed())
        .execute(connection)
        .await?;
    Ok(())
}

/// What happens to one call of the handler.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    Slow(Duration),
    Failing,
    FailingBeforeWrite,
    Outage,
    Panicking,
}

/// From time to time a part of the keys fails for some seconds, so that one worker falls behind the
/// others; single calls fail at any time.
struct Faults {
    seed: Seed,
    part: u64,
    since: Instant,
    spell: Duration,
}

impl Faults {
    fn new(seed: u64) -> Self {
        Self {
            seed: Seed::new(seed),
            part: PARTS,
            since: Instant::now(),
            spell: Duration::ZERO,
        }
    }

    fn of(&mut self, record: &Record) -> Fault {
        if self.since.elapsed() >= self.spell {
            self.since = Instant::now();
            self.spell = SPELL_MAX.mul_f64(self.seed.random());
            // Half of the values name no group, and then no group fails.
            self.part = self.seed.random_range(0..2 * PARTS);
        }
        let key = record.key.as_deref().unwrap_or_default();
        let part = key.iter().map(|&byte| u64::from(byte)).sum::<u64>() % PARTS;
        if part == self.part {
            return Fault::Failing;
        }
        match self.seed.random_range(0..10_000) {
            0..20 => Fault::Failing,
            20..25 => Fault::FailingBeforeWrite,
            25..40 => Fault::Slow(Duration::from_millis(self.seed.random_range(1..500))),
            40..43 => Fault::Outage,
            43..48 => Fault::Panicking,
            _ => Fault::None,
        }
    }
}

impl Fault {
    async fn act(self) -> Result<(), HandlerError> {
        match self {
            Self::None => {}
            Self::Slow(time) => tokio::time::sleep(time).await,
            Self::Failing | Self::FailingBeforeWrite => return Err("in a mood".into()),
            Self::Outage => return Err(HandlerError::outage("in a mood")),
            Self::Panicking => panic!("in a mood"),
        }
        Ok(())
    }
}
