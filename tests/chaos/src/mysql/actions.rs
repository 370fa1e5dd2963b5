//! What the services do on MySQL, by seed.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use anyhow::Context;
use outbox_tests::seed::Seed;
use rand::RngExt;
use sqlx::Result;
use sqlx::mysql::MySqlDatabaseError;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::servers::Servers;
use super::writer::Writer;
use crate::ledger::Shared;
use crate::limits::{PAYLOAD_MAX, POLL_INTERVAL};
use crate::writing::{Action, Batch, EnqueueMethod, hot_key, small};

/// Transactions that are left open or prepared in one round.
const HELD_MAX: i64 = 15;

/// Server errors that a service expects: a lock timeout, a deadlock, a deadlock in an XA
/// transaction, and a read-only server. Any other one ends the run.
const EXPECTED: [u16; 4] = [1205, 1213, 1614, 1290];

/// What the writers of a run share.
#[derive(Debug)]
pub struct Services {
    pub ledger: Shared,
    servers: Arc<Servers>,
    direct_percent: i64,
    /// Positive while fewer messages were inserted directly than `direct_percent` asks for.
    direct_owed: AtomicI64,
    held: AtomicI64,
    open: Mutex<Vec<Writer>>,
}

impl Services {
    pub fn new(servers: Arc<Servers>, ledger: Shared, direct_percent: u8) -> Self {
        Self {
            ledger,
            servers,
            direct_percent: direct_percent.into(),
            direct_owed: AtomicI64::new(0),
            held: AtomicI64::new(0),
            open: Mutex::default(),
        }
    }

    /// Writes until `stop`, and reconnects after an expected error.
    pub async fn serve(
        self: Arc<Self>,
        mut seed: Seed,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        while !stop.is_cancelled() {
            match self.serve_connected(&mut seed, &stop).await {
                Ok(()) => {}
                Err(error) if is_expected(&error) => sleep(POLL_INTERVAL).await,
                Err(error) => return Err(error).context("a service failed"),
            }
        }
        Ok(())
    }

    /// Commits one small transaction.
    pub async fn send_one(&self, seed: &mut Seed) -> Result<()> {
        let writer = self.connect("shop").await?;
        self.act(Action::Send, writer, seed).await.map(drop)
    }

    /// Leaves an XA transaction prepared until [`Self::release`].
    pub async fn leave_prepared(&self, seed: &mut Seed) -> Result<()> {
        let writer = self.connect("shop").await?;
        self.act(Action::Prepare, writer, seed).await.map(drop)
    }

    /// Ends what was left open or prepared, every third one with a rollback.
    pub async fn release(&self) -> anyhow::Result<()> {
        let open = std::mem::take(&mut *self.open.lock().await);
        for (n, mut writer) in open.into_iter().enumerate() {
            // It fails if the server was killed meanwhile. The ledger knows the outcome.
            let _ = match n % 3 {
                2 => writer.run("rollback").await,
                _ => writer.commit().await,
            };
        }
        let (mut root, prepared) = (self.connect("root").await?, self.servers.prepared().await?);
        info!("end {} prepared XA transactions", prepared.len());
        for (n, name) in prepared.into_iter().enumerate() {
            match n % 3 {
                2 => root.run(format!("xa rollback '{name}'")).await?,
                _ => root.commit_prepared(name).await?,
            }
        }
        self.held.store(0, Ordering::Relaxed);
        Ok(())
    }

    async fn connect(&self, user: &str) -> Result<Writer> {
        Writer::connect(&self.servers.primary_url(user), self.ledger.clone()).await
    }

    async fn serve_connected(&self, seed: &mut Seed, stop: &CancellationToken) -> Result<()> {
        let mut writer = self.connect("shop").await?;
        while !stop.is_cancelled() {
            if self.direct_owed.load(Ordering::Relaxed) > 0 {
                self.send_directly(&mut writer, seed).await?;
                continue;
            }
            match self.act(Action::draw(seed), writer, seed).await? {
                Some(same) => writer = same,
                None => break,
            }
        }
        Ok(())
    }

    /// Inserts a batch without a procedure, and applies the procedure's rule for slow inserts.
    async fn send_directly(&self, writer: &mut Writer, seed: &mut Seed) -> Result<()> {
        let batch = bulk(seed);
        let paid = i64::from(batch.count) * (100 - self.direct_percent);
        self.direct_owed.fetch_sub(paid, Ordering::Relaxed);
        loop {
            writer.begin(seed.random(), false).await?;
            if writer.insert(&batch).await? {
                return writer.commit().await;
            }
            writer.run("rollback").await?;
        }
    }

    async fn enqueue(&self, writer: &mut Writer, batch: &Batch) -> Result<()> {
        writer.enqueue(batch).await?;
        let owed = i64::from(batch.count) * self.direct_percent;
        self.direct_owed.fetch_add(owed, Ordering::Relaxed);
        Ok(())
    }

    /// Runs one transaction. Returns the writer, unless the transaction was left open or prepared.
    async fn act(
        &self,
        action: Action,
        mut writer: Writer,
        seed: &mut Seed,
    ) -> Result<Option<Writer>> {
        let holds = matches!(action, Action::Forget | Action::Prepare);
        if holds && self.held.fetch_add(1, Ordering::Relaxed) >= HELD_MAX {
            return Ok(Some(writer));
        }
        // MySQL has no asynchronous commit for one transaction. That action commits in two phases
        // here.
        let is_xa = matches!(action, Action::Prepare | Action::SendLazily);
        writer.begin(seed.random(), is_xa).await?;
        let mut batch = small(seed);
        match action {
            Action::SendHot => {
                (batch.name, batch.keys) = (hot_key(seed), 1);
                writer.lock(&batch.name).await?;
            }
            // A JSON string has two quotes.
            Action::SendLarge => batch.size_max = seed.random_range(1_000..=PAYLOAD_MAX - 2),
            Action::SendBulk | Action::RollBackBulk => batch = bulk(seed),
            Action::SendSlowly => {
                let pause = Duration::from_millis(seed.random_range(1..40));
                for _ in 0..seed.random_range(10..100) {
                    self.enqueue(&mut writer, &batch).await?;
                    sleep(pause).await;
                }
            }
            // At REPEATABLE READ, MySQL blocks other writers from here to the commit.
            Action::Savepoints => {
                self.enqueue(&mut writer, &small(seed)).await?;
                writer.run("savepoint maybe").await?;
                self.enqueue(&mut writer, &small(seed)).await?;
                if seed.random_bool(0.7) {
                    writer.run("rollback to savepoint maybe").await?;
                }
            }
            _ => {}
        }
        self.enqueue(&mut writer, &batch).await?;
        match action {
            Action::RollBack | Action::RollBackBulk => writer.run("rollback").await?,
            Action::SendLazily => {
                let name = writer.prepare().await?;
                writer.commit_prepared(name).await?;
            }
            Action::Prepare => return writer.prepare().await.map(|_| None),
            Action::Forget => {
                self.open.lock().await.push(writer);
                return Ok(None);
            }
            _ => writer.commit().await?,
        }
        Ok(Some(writer))
    }
}

fn bulk(seed: &mut Seed) -> Batch {
    Batch {
        count: seed.random_range(100..1_000),
        keys: [0, 1, 10, 100][seed.random_range(0..4)],
        way: EnqueueMethod::ManyJson,
        ..small(seed)
    }
}

fn is_expected(error: &sqlx::Error) -> bool {
    let from_server = error.as_database_error();
    let from_server = from_server.and_then(|error| error.try_downcast_ref::<MySqlDatabaseError>());
    from_server.is_none_or(|error| EXPECTED.contains(&error.number()))
}
