//! A real PostgreSQL, a real log and a real relay, for one benchmark.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, ensure};
use async_trait::async_trait;
use outbox_broker_adapters::LogBroker;
use outbox_core::{
    Admin, Answer, Attempt, Batch, Broker, Capabilities, CheckError, Message, Outcome, Pending,
    Response, Start, Targets,
};
use outbox_log_broker::{Log, LogOptions};
use outbox_postgres::{Outbox, PostgresOptions, PostgresStore};
use outbox_relay::{Relay, RelayOptions};
use outbox_tests::destination;
use outbox_tests::postgres::{Server, ServerOptions};
use outbox_tests::servers::downloads;
use sqlx::postgres::{PgPool, PgPoolCopyExt, PgPoolOptions};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Rows that are sent to COPY together.
const COPIED_AT_ONCE: usize = 1_000;

/// A server of its own, with fsync and synchronous_commit on.
pub struct Rig {
    /// The server.
    pub server: Server,
    /// The database's URL, as superuser.
    pub url: String,
    /// Connections for the load and for queries.
    pub pool: PgPool,
    /// Where logs go: the same disk as the server's.
    pub dir: tempfile::TempDir,
}

impl Rig {
    /// Starts a server with a migrated outbox.
    pub async fn start() -> anyhow::Result<Self> {
        let rig = Self::empty().await?;
        rig.store().await?.migrate().await?;
        Ok(rig)
    }

    /// Starts a server with the schema of `binary`, which may be another build of `outbox`.
    pub async fn start_for(binary: &Path) -> anyhow::Result<Self> {
        let rig = Self::empty().await?;
        let mut migrate = Command::new(binary);
        migrate.args(["migrate", "--store", &rig.url]);
        downloads::run(&mut migrate, "install the schema", "check the binary")?;
        Ok(rig)
    }

    async fn empty() -> anyhow::Result<Self> {
        let settings = [
            "shared_buffers=1GB",
            "max_wal_size=8GB",
            "checkpoint_timeout=30min",
            "jit=off",
        ];
        let options = ServerOptions {
            settings: settings.iter().map(|s| (*s).to_owned()).collect(),
        };
        let server = Server::start(options).await.context("start PostgreSQL")?;
        let url = server.url(&server.create_database().await?);
        let pool = PgPoolOptions::new()
            .max_connections(16)
            .connect(&url)
            .await?;
        Ok(Self {
            server,
            url,
            pool,
            dir: tempfile::tempdir()?,
        })
    }

    /// A store on connections of its own.
    pub async fn store(&self) -> anyhow::Result<PostgresStore> {
        let options = PostgresOptions {
            url: self.url.clone(),
            ..PostgresOptions::default()
        };
        Ok(PostgresStore::connect(options).await?)
    }

    /// Creates a destination for every topic.
    pub async fn declare(&self, name: &str, start: Start) -> anyhow::Result<()> {
        self.store()
            .await?
            .declare(&[destination(name, start)])
            .await?;
        Ok(())
    }

    /// A fresh log on the server's disk.
    pub fn log(&self) -> anyhow::Result<Arc<dyn Broker>> {
        let dir = self
            .dir
            .path()
            .join(format!("log-{}", uuid::Uuid::now_v7()));
        let log = Log::open(LogOptions::new(dir)).context("open the log")?;
        Ok(Arc::new(LogBroker::new(log)))
    }

    /// Starts a relay for `destination` into a fresh log; it takes the lease by itself.
    pub async fn relay(&self, destination: &str) -> anyhow::Result<Running> {
        self.relay_into(destination, Metered::new(self.log()?))
            .await
    }

    /// Starts a relay for `destination` into `broker`.
    pub async fn relay_into(
        &self,
        destination: &str,
        broker: Arc<Metered>,
    ) -> anyhow::Result<Running> {
        let store = Arc::new(self.store().await?);
        let mut brokers: BTreeMap<String, Arc<dyn Broker>> = BTreeMap::new();
        brokers.insert(destination.to_owned(), broker.clone());
        let shutdown = CancellationToken::new();
        let relay = Relay::new(store, brokers, RelayOptions::default());
        let task = tokio::spawn(relay.run(shutdown.clone()));
        Ok(Running {
            broker,
            shutdown,
            task,
        })
    }

    /// Enqueues `count` messages of `size` bytes with Zipf keys, 5,000 a transaction.
    pub async fn fill(&self, count: u64, size: usize, seed: u64) -> anyhow::Result<()> {
        let mut zipf = crate::load::Zipf::new(crate::load::KEYS, seed);
        let outbox = Outbox::default();
        let mut left = count;
        while left > 0 {
            let n = left.min(5_000);
            let messages: Vec<Message> = (0..n)
                .map(|_| crate::load::message(&mut zipf, size))
                .collect();
            let mut tx = self.pool.begin().await?;
            outbox.enqueue_all(&mut tx, messages).await?;
            tx.commit().await?;
            left -= n;
        }
        Ok(())
    }

    /// Writes `count` messages of `size` bytes as enqueue does, without its checks: for benchmarks that need millions
    /// to begin with. They have the keys `key-0` to `key-999`, in turn.
    pub async fn pour(&self, count: u64, size: usize) -> anyhow::Result<()> {
        let (topic, payload) = (crate::load::TOPIC, "x".repeat(size));
        let mut left = count;
        while left > 0 {
            // A relay's maintenance would attach partitions too late for this many rows.
            let attach = "select count(*) from generate_series(1, 16) where outbox.maintain_attach() is not null";
            self.number(attach).await?;
            let n = left.min(1_000_000);
            let table = "outbox.message (id, topic, key, payload)";
            self.copy(table, n, |n| {
                format!(
                    "{}\t{topic}\tkey-{}\t{payload}\n",
                    uuid::Uuid::now_v7(),
                    n % 1_000
                )
            })
            .await?;
            left -= n;
        }
        Ok(())
    }

    /// Writes `count` rows into `table`; `line` returns each in COPY's text format.
    pub async fn copy(
        &self,
        table: &str,
        count: u64,
        line: impl Fn(u64) -> String,
    ) -> anyhow::Result<()> {
        let statement = format!("copy {table} from stdin");
        let mut copy = self.pool.copy_in_raw(&statement).await?;
        for from in (0..count).step_by(COPIED_AT_ONCE) {
            let until = count.min(from + COPIED_AT_ONCE as u64);
            copy.send((from..until).map(&line).collect::<String>().into_bytes())
                .await?;
        }
        copy.finish().await?;
        Ok(())
    }

    /// Runs a statement that returns one number.
    pub async fn number(&self, sql: &'static str) -> anyhow::Result<i64> {
        Ok(sqlx::query_scalar(sql).fetch_one(&self.pool).await?)
    }

    /// Returns the server's first process: the parent of any backend.
    pub async fn postmaster(&self) -> anyhow::Result<u32> {
        let backend = self.number("select pg_backend_pid()::bigint").await?;
        crate::probe::parent(u32::try_from(backend)?)
            .context("the server runs as a process of this machine")
    }

    /// Deletes the broker logs of stopped relays, which would fill the disk in a long run.
    pub fn forget_logs(&self) -> anyhow::Result<()> {
        for entry in std::fs::read_dir(self.dir.path())? {
            let path = entry?.path();
            if path.is_dir() {
                std::fs::remove_dir_all(&path)
                    .with_context(|| format!("remove {}", path.display()))?;
            }
        }
        Ok(())
    }

    /// VACUUM and CHECKPOINT, so that no run pays for the one before.
    pub async fn settle_down(&self) -> anyhow::Result<()> {
        for sql in ["vacuum (analyze) outbox.message", "checkpoint"] {
            sqlx::query(sql).execute(&self.pool).await?;
        }
        Ok(())
    }
}

/// A relay that runs.
pub struct Running {
    /// Counts what is durably in the log.
    pub broker: Arc<Metered>,
    shutdown: CancellationToken,
    task: JoinHandle<Result<(), outbox_relay::RelayError>>,
}

impl Running {
    /// Stops it gracefully.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.shutdown.cancel();
        self.task.await??;
        Ok(())
    }
}

/// Called with each message that was sent, when the broker has acknowledged its batch.
pub type OnSent = Box<dyn Fn(&Pending, Instant) + Send + Sync>;

/// A broker that counts what the real one behind it acknowledged.
pub struct Metered {
    inner: Arc<dyn Broker>,
    sent: AtomicU64,
    seen: watch::Sender<u64>,
    on_sent: Option<OnSent>,
}

impl Metered {
    /// Counts only.
    pub fn new(inner: Arc<dyn Broker>) -> Arc<Self> {
        Self::with(inner, None)
    }

    /// Counts, and calls `on_sent`.
    pub fn with(inner: Arc<dyn Broker>, on_sent: Option<OnSent>) -> Arc<Self> {
        Arc::new(Self {
            inner,
            sent: AtomicU64::new(0),
            seen: watch::Sender::new(0),
            on_sent,
        })
    }

    /// How many messages were acknowledged.
    pub fn sent(&self) -> u64 {
        *self.seen.borrow()
    }

    /// Waits until `count` messages were acknowledged.
    pub async fn wait_for(&self, count: u64) -> anyhow::Result<()> {
        self.seen
            .subscribe()
            .wait_for(|sent| *sent >= count)
            .await?;
        Ok(())
    }
}

#[async_trait]
impl Broker for Metered {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    async fn check(&self) -> Result<(), CheckError> {
        self.inner.check().await
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let answer = self.inner.publish(batch).await;
        self.count_sent(batch, &answer);
        answer
    }

    fn targets(&self) -> Targets {
        self.inner.targets()
    }

    async fn deliver(&self, batch: &Batch, attempt: Attempt) -> Response {
        let response = self.inner.deliver(batch, attempt).await;
        self.count_sent(batch, &response.answer);
        response
    }
}

impl Metered {
    fn count_sent(&self, batch: &Batch, answer: &Answer) {
        let now = Instant::now();
        let answered = batch.messages.iter().zip(&answer.outcomes);
        let sent = answered.filter(|(_, outcome)| matches!(outcome, Outcome::Sent { .. }));
        let mut count = 0;
        for (message, _) in sent {
            count += 1;
            if let Some(on_sent) = &self.on_sent {
                on_sent(message, now);
            }
        }
        let total = self.sent.fetch_add(count, Ordering::AcqRel) + count;
        self.seen.send_replace(total);
    }
}

/// The command, which `cargo xtask bench` has built beside this one.
pub fn outbox() -> anyhow::Result<PathBuf> {
    let path = std::env::current_exe()?.with_file_name("outbox");
    ensure!(
        path.exists(),
        "{} is missing: run cargo xtask bench",
        path.display()
    );
    Ok(path)
}
