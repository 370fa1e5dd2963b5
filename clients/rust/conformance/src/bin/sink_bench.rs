//! Measures a one-method broker beside a bare loop over the same function.
//!
//! Each send takes 5 ms, and 100 run at once. `DATABASE_URL` names an empty database. It prints the
//! rate of each run, and the ratio of the medians.

#![allow(clippy::print_stdout)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use commitsend::relay::{DestinationConfig, Embedded, SendError, Sink, Start};
use commitsend::{CancellationToken, Message, Outbox, Record};
use sqlx::PgPool;
use tokio::task::JoinSet;

const MESSAGES: u32 = 100_000;
const KEYS: u32 = 10_000;
const AT_ONCE: u32 = 100;
const RUNS: usize = 3;

/// Cancels its token at the last message.
#[derive(Clone, Default)]
struct Slow(Arc<AtomicU32>, CancellationToken);

impl Sink for Slow {
    async fn send(&self, _: &Record) -> Result<(), SendError> {
        tokio::time::sleep(Duration::from_millis(5)).await;
        if self.0.fetch_add(1, Ordering::Relaxed) + 1 == MESSAGES {
            self.1.cancel();
        }
        Ok(())
    }

    fn concurrency(&self) -> usize {
        AT_ONCE as usize
    }
}

fn message(topic: &str, n: u32) -> anyhow::Result<Message> {
    Ok(Message::json(topic, &"x".repeat(200))?.key(n % KEYS))
}

async fn bare() -> anyhow::Result<f64> {
    let (record, began) = (Record::from(message("bare", 0)?), Instant::now());
    let lane = |_| {
        let (sink, record) = (Slow::default(), record.clone());
        async move {
            for _ in 0..MESSAGES / AT_ONCE {
                sink.send(&record).await.expect("it never fails");
            }
        }
    };
    JoinSet::from_iter((0..AT_ONCE).map(lane)).join_all().await;
    Ok(f64::from(MESSAGES) / began.elapsed().as_secs_f64())
}

/// The time includes the relay's start.
async fn relayed(url: &str, pool: &PgPool, name: &str) -> anyhow::Result<f64> {
    let messages = (0..MESSAGES).map(|n| message(name, n));
    let messages = messages.collect::<anyhow::Result<Vec<_>>>()?;
    let mut tx = pool.begin().await?;
    Outbox::default().enqueue_all(&mut tx, messages).await?;
    tx.commit().await?;
    let sink = Slow::default();
    let own = DestinationConfig::sink(name, &[name], sink.clone()).start(Start::Beginning);
    let relay = Embedded::new(url).destination_with(own).connect().await?;
    let (began, relay) = (Instant::now(), tokio::spawn(relay.run(sink.1.clone())));
    sink.1.cancelled().await;
    let rate = f64::from(MESSAGES) / began.elapsed().as_secs_f64();
    relay.await??;
    Ok(rate)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("DATABASE_URL")?;
    let pool = PgPool::connect(&url).await?;
    commitsend::migrate(pool.acquire().await?).await?;
    let (mut bares, mut relays) = (Vec::new(), Vec::new());
    for run in 0..RUNS {
        bares.push(bare().await?);
        relays.push(relayed(&url, &pool, &format!("run-{run}")).await?);
        println!("bare {:.0}/s, relay {:.0}/s", bares[run], relays[run]);
    }
    bares.sort_by(f64::total_cmp);
    relays.sort_by(f64::total_cmp);
    println!("ratio {:.2}", relays[RUNS / 2] / bares[RUNS / 2]);
    Ok(())
}
