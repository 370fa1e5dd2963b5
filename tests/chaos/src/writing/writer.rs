//! A service on one connection. Each transaction writes its ledger rows beside its messages.

use std::time::Duration;

use rand::RngExt;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{AssertSqlSafe, ConnectOptions, Result};

/// What is enqueued by one call.
#[derive(Clone, Debug)]
pub struct Batch {
    /// Name of the key, or the beginning of their names.
    pub name: String,
    /// 0: without a key; 1: all of one key; more: of this many keys in turn.
    pub keys: i32,
    /// Messages.
    pub count: i32,
    /// Largest size of a payload in bytes; sizes are spread evenly from 0 on.
    pub size_max: i32,
    /// The SQL function or view to use.
    pub way: EnqueueMethod,
}

impl Batch {
    /// Small messages of one key.
    pub fn of(key: impl Into<String>, count: i32) -> Self {
        Self {
            name: key.into(),
            keys: 1,
            count,
            size_max: 100,
            way: EnqueueMethod::Bytes,
        }
    }

    /// The same over many keys.
    pub fn spread(self, keys: i32) -> Self {
        Self { keys, ..self }
    }
}

/// The ways into the outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnqueueMethod {
    /// `outbox.enqueue`, once for each message.
    Json,
    /// `outbox.enqueue_bytes`, once for each message.
    Bytes,
    /// `outbox.enqueue_many`, once.
    ManyJson,
    /// `outbox.enqueue_many_bytes`, once.
    ManyBytes,
    /// The view that the Rust library writes to: the fastest.
    View,
}

impl EnqueueMethod {
    /// Each of them.
    pub const ALL: [Self; 5] = [
        Self::Json,
        Self::Bytes,
        Self::ManyJson,
        Self::ManyBytes,
        Self::View,
    ];

    /// The statement, about the messages `m` in their order.
    const fn statement(self) -> &'static str {
        match self {
            Self::Json => {
                "select count(outbox.enqueue('shop.events', to_jsonb(m.body), key => m.key, id => m.id))
                   from shop.messages($6, $1, $2, $3, $4, $5) m"
            }
            Self::Bytes => {
                "select count(outbox.enqueue_bytes('shop.events', convert_to(m.body, 'UTF8'),
                                                   'text/plain', key => m.key, id => m.id))
                   from shop.messages($6, $1, $2, $3, $4, $5) m"
            }
            Self::ManyJson => {
                "select count(outbox.enqueue_many(many)) from (
                     select jsonb_agg(jsonb_strip_nulls(jsonb_build_object(
                                'topic', 'shop.events', 'payload', m.body, 'key', m.key, 'id', m.id))
                                order by m.place) as many
                       from shop.messages($6, $1, $2, $3, $4, $5) m) m"
            }
            Self::ManyBytes => {
                "select count(outbox.enqueue_many_bytes(topics, bodies, keys => keys, ids => ids)) from (
                     select array_agg('shop.events'::text order by m.place) as topics,
                            array_agg(convert_to(m.body, 'UTF8') order by m.place) as bodies,
                            array_agg(m.key order by m.place) as keys,
                            array_agg(m.id order by m.place) as ids
                       from shop.messages($6, $1, $2, $3, $4, $5) m) m"
            }
            Self::View => {
                "insert into outbox.outgoing (id, topic, key, payload)
                 select m.id, 'shop.events', m.key, convert_to(m.body, 'UTF8')
                   from shop.messages($6, $1, $2, $3, $4, $5) m"
            }
        }
    }
}

/// Where an outbox is unless another schema was chosen.
pub const SCHEMA: &str = "outbox";

/// Records a call and its messages in the ledger, and returns its id. It is one statement, because
/// it runs before each call.
const BOOK: &str = "
    with call as (insert into shop.call default values returning id),
         booked as (
            insert into shop.ledger (id, call, place, key, size)
            select m.id, call.id, m.place, m.key, octet_length(m.body)
              from call, shop.messages(call.id, $1, $2, $3, $4, $5) m)
    select id from call";

const LOCK: &str = "insert into shop.hot (key) values ($1)
    on conflict (key) do update set n = hot.n + 1";

/// One connection of a service.
#[derive(Debug)]
pub struct Writer {
    connection: PgConnection,
    /// Schema of the outbox it writes to.
    schema: &'static str,
    /// Position of the transaction's next message.
    next: i32,
}

impl Writer {
    /// Connects.
    ///
    /// # Errors
    /// The connection fails.
    pub async fn connect(url: &str) -> Result<Self> {
        let options: PgConnectOptions = url.parse()?;
        Ok(Self {
            connection: options.connect().await?,
            schema: SCHEMA,
            next: 0,
        })
    }

    /// The same service with another outbox of the database.
    pub fn in_schema(self, schema: &'static str) -> Self {
        Self { schema, ..self }
    }

    /// Begins a transaction.
    ///
    /// # Errors
    /// The server's error.
    pub async fn begin(&mut self) -> Result<()> {
        self.next = 0;
        self.run("begin").await
    }

    /// Enqueues a batch, and records it in the ledger.
    ///
    /// # Errors
    /// The server's error.
    pub async fn enqueue(&mut self, batch: &Batch) -> Result<()> {
        let call: i64 = sqlx::query_scalar(BOOK)
            .bind(self.next)
            .bind(batch.count)
            .bind(&batch.name)
            .bind(batch.keys)
            .bind(batch.size_max)
            .fetch_one(&mut self.connection)
            .await?;
        let enqueue = batch.way.statement();
        let enqueue = enqueue.replace("outbox.", &format!("{}.", self.schema));
        sqlx::query(AssertSqlSafe(enqueue))
            .bind(self.next)
            .bind(batch.count)
            .bind(&batch.name)
            .bind(batch.keys)
            .bind(batch.size_max)
            .bind(call)
            .execute(&mut self.connection)
            .await?;
        self.next += batch.count;
        Ok(())
    }

    /// Enqueues in `steps` calls with a pause after each, as a slow transaction does.
    ///
    /// # Errors
    /// The server's error.
    pub async fn enqueue_slowly(
        &mut self,
        batch: &Batch,
        steps: u32,
        pause: Duration,
    ) -> Result<()> {
        for _ in 0..steps {
            self.enqueue(batch).await?;
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    /// Locks a key's row, as every writer of a hot key does before it enqueues.
    ///
    /// # Errors
    /// The server's error.
    pub async fn lock(&mut self, key: &str) -> Result<()> {
        let lock = sqlx::query(LOCK).bind(key);
        lock.execute(&mut self.connection).await.map(drop)
    }

    /// Begins, enqueues and commits.
    ///
    /// # Errors
    /// The server's error. Only the ledger then shows whether the transaction committed.
    pub async fn send(&mut self, batch: &Batch) -> Result<()> {
        self.begin().await?;
        self.enqueue(batch).await?;
        self.run("commit").await
    }

    /// Begins, enqueues and rolls back: the seqs are gone.
    ///
    /// # Errors
    /// The server's error.
    pub async fn discard(&mut self, batch: &Batch) -> Result<()> {
        self.begin().await?;
        self.enqueue(batch).await?;
        self.run("rollback").await
    }

    /// Prepares the transaction for two-phase commit, and returns its name.
    ///
    /// # Errors
    /// The server's error.
    pub async fn prepare(&mut self) -> Result<String> {
        let name = format!("chaos-{:016x}", rand::rng().random::<u64>());
        self.run(format!("prepare transaction '{name}'")).await?;
        Ok(name)
    }

    /// Runs a statement without arguments, such as `commit`.
    ///
    /// # Errors
    /// The server's error.
    pub async fn run(&mut self, statement: impl Into<String>) -> Result<()> {
        let statement = sqlx::raw_sql(AssertSqlSafe(statement.into()));
        statement.execute(&mut self.connection).await.map(drop)
    }
}
