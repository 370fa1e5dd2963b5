//! One run's database, relay and receiver, under steady healthy traffic.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use tokio::task::JoinSet;

use super::receiver::{Kind, Receiver};
use crate::load::{TOPIC, Zipf};
use crate::relay_process::RelayProcess;
use crate::rig::Rig;

/// Healthy messages a second, each in its own transaction.
pub const RATE: f64 = 500.0;
const WRITERS: u32 = 4;
const HEALTHY_KEYS: usize = 4_000;

/// The longest wait for anything.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Enqueues a 300-byte message of kind `$1` for each number from `$3` to `$4`. Its topic is `$2`.
/// Its key is `$5` and the number modulo `$6`.
const ENQUEUE: &str = "insert into outbox.outgoing (id, topic, key, payload) \
     select gen_random_uuid(), $2::text, $5::text || n % $6::int8, \
            convert_to(rpad($1::text || n, 300), 'UTF8') \
       from generate_series($3::int8, $4::int8) n";

pub struct Scene {
    tasks: JoinSet<Result<()>>,
    pub relay: RelayProcess,
    pub receiver: Receiver,
    rig: Rig,
    /// How many keys fail.
    pub keys: usize,
}

impl Scene {
    /// Runs a relay of `binary`. Returns once one message has arrived.
    pub async fn start(binary: &Path, keys: usize) -> Result<Self> {
        let rig = Rig::start_for(binary).await?;
        let (receiver, mut tasks) = (Receiver::default(), JoinSet::new());
        let address = receiver.listen(&mut tasks).await?;
        let mut scene = Self {
            tasks,
            relay: RelayProcess::start(binary, &rig, "webhooks", &address)?,
            receiver,
            rig,
            keys,
        };
        scene.receiver.state().healthy = vec![(Instant::now(), None)];
        let query = enqueue(Kind::Healthy, 0, 0);
        query.execute(&scene.rig.pool).await?;
        scene.catch_up().await?;
        Ok(scene)
    }

    /// Starts the healthy traffic, and returns after about a second of it.
    pub async fn write_healthy(&mut self) -> Result<()> {
        let goal = self.arrived() + RATE as usize;
        for seed in 0..WRITERS {
            let receiver = self.receiver.clone();
            let number = move || {
                let healthy = &mut receiver.state().healthy;
                healthy.push((Instant::now(), None));
                healthy.len() - 1
            };
            self.write(Kind::Healthy, RATE / f64::from(WRITERS), seed, number);
        }
        self.until(|scene| scene.arrived() >= goal).await
    }

    /// Starts a writer with Poisson arrivals. `number` returns the next message's number.
    pub fn write(
        &mut self,
        kind: Kind,
        rate: f64,
        seed: u32,
        mut number: impl FnMut() -> usize + Send + 'static,
    ) -> tokio::task::AbortHandle {
        let pool = self.rig.pool.clone();
        self.tasks.spawn(async move {
            let mut connection = pool.acquire().await?;
            let (mut random, mut next) = (Zipf::new(1, seed.into()), Instant::now());
            loop {
                next += Duration::from_secs_f64(random.next_gap(rate));
                tokio::time::sleep_until(next.into()).await;
                let number = number();
                let query = enqueue(kind, number, number);
                query.execute(&mut *connection).await?;
            }
        })
    }

    /// Enqueues one message for each failing key, in one transaction. Returns when the relay has
    /// read all of them.
    pub async fn burst(&mut self, kind: Kind) -> Result<()> {
        let query = enqueue(kind, 0, self.keys - 1);
        query.execute(&self.rig.pool).await?;
        let last = "select last_value from outbox.message_seq";
        let (last, began) = (self.rig.number(last).await?, Instant::now());
        // The cursor passes a transaction that is still open, so its gap must have closed too.
        let gap = "select coalesce(max(upper(g) - lower(g)), 0) \
                     from outbox.progress, unnest(gaps) g";
        while self.relay.cursor(&self.rig).await? < last || self.rig.number(gap).await? > 4 {
            self.pause(began).await?;
        }
        Ok(())
    }

    /// Waits until every healthy message that was enqueued so far has arrived.
    pub async fn catch_up(&mut self) -> Result<()> {
        let enqueued = self.receiver.state().healthy.len();
        self.until(|scene| {
            let healthy = &scene.receiver.state().healthy[..enqueued];
            healthy.iter().all(|(_, arrived)| arrived.is_some())
        })
        .await
    }

    /// Returns how many healthy messages have arrived.
    pub fn arrived(&self) -> usize {
        self.receiver.state().healthy_arrived
    }

    pub async fn until(&mut self, condition: impl Fn(&Self) -> bool) -> Result<()> {
        let began = Instant::now();
        while !condition(self) {
            self.pause(began).await?;
        }
        Ok(())
    }

    async fn pause(&mut self, began: Instant) -> Result<()> {
        if let Some(Ok(Err(error))) = self.tasks.try_join_next() {
            bail!(error);
        }
        if began.elapsed() >= TIMEOUT {
            let (tried, log) = (self.receiver.state().tried.len(), self.relay.log_tail());
            bail!("timed out, with {tried} failing keys tried:\n{log}");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        Ok(())
    }
}

type Query = sqlx::query::Query<'static, sqlx::Postgres, sqlx::postgres::PgArguments>;

fn enqueue(kind: Kind, first: usize, last: usize) -> Query {
    let (topic, prefix, keys) = match kind {
        Kind::Healthy => (TOPIC, "healthy-", HEALTHY_KEYS as i64),
        Kind::First | Kind::Later => (TOPIC, "failing-", i64::MAX),
        Kind::Gone => ("bench.gone", "held-", i64::MAX),
    };
    sqlx::query(ENQUEUE)
        .bind(char::from(kind as u8).to_string())
        .bind(topic)
        .bind(first as i64)
        .bind(last as i64)
        .bind(prefix)
        .bind(keys)
}
