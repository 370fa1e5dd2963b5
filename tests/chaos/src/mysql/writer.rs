//! One connection of a service. Each call enters the ledger in the transaction of its messages.

use std::time::{Duration, Instant};

use serde_json::json;
use sqlx::{Connection, Executor, MySqlConnection, Result};

use super::servers::run;
use crate::ledger::{Planned, Shared};
use crate::witness::TOPIC;
use crate::writing::{Batch, EnqueueMethod};

/// The sequencer relies on every row to exist this long after its `created_at`.
const INSERT_WITHIN: Duration = Duration::from_secs(1);

const LOCK: &str =
    "insert into hot (name, turn) values (?, 1) on duplicate key update turn = turn + 1";
const TURN: &str = "select turn from hot where name = ? for update";
const ENQUEUE: &str = "call outbox_enqueue_bytes(?, ?, 'text/plain', ?, null, null, null, ?)";

/// A connection. After an error it is of no more use.
#[derive(Debug)]
pub struct Writer {
    connection: MySqlConnection,
    ledger: Shared,
    transaction: usize,
    turn: i64,
}

impl Writer {
    pub async fn connect(url: &str, ledger: Shared) -> Result<Self> {
        Ok(Self {
            connection: MySqlConnection::connect(url).await?,
            ledger,
            transaction: 0,
            turn: 0,
        })
    }

    /// Begins a transaction at READ COMMITTED or REPEATABLE READ. The name of an XA transaction is
    /// its number in the ledger.
    pub async fn begin(&mut self, read_committed: bool, is_xa: bool) -> Result<()> {
        (self.transaction, self.turn) = (self.ledger.lock().begin(), 0);
        let level = match read_committed {
            true => "read committed",
            false => "repeatable read",
        };
        let start = match is_xa {
            true => format!("xa start '{}'", self.transaction),
            false => "start transaction".to_owned(),
        };
        self.run(format!("set transaction isolation level {level}; {start}"))
            .await
    }

    /// Locks the row of a hot key.
    pub async fn lock(&mut self, key: &str) -> Result<()> {
        self.connection.execute(sqlx::query(LOCK).bind(key)).await?;
        let turn = sqlx::query_scalar(TURN).bind(key);
        self.turn = turn.fetch_one(&mut self.connection).await?;
        Ok(())
    }

    /// Enqueues through one of the procedures.
    pub async fn enqueue(&mut self, batch: &Batch) -> Result<()> {
        let messages = self.book(batch, false).await?;
        if matches!(
            batch.way,
            EnqueueMethod::ManyJson | EnqueueMethod::ManyBytes
        ) {
            let items = messages
                .iter()
                .map(|m| json!({"topic": TOPIC, "payload": m.body(), "key": m.key, "id": m.id}));
            let items = serde_json::Value::from_iter(items).to_string();
            let call = sqlx::query("call outbox_enqueue_many(?)").bind(items);
            return self.connection.execute(call).await.map(drop);
        }
        for message in messages {
            let call = sqlx::query(ENQUEUE).bind(TOPIC).bind(message.body());
            let call = call.bind(message.key).bind(message.id);
            self.connection.execute(call).await?;
        }
        Ok(())
    }

    /// Enqueues with one INSERT. Returns `false` if that was too slow: roll back then.
    pub async fn insert(&mut self, batch: &Batch) -> Result<bool> {
        let messages = self.book(batch, true).await?;
        let rows = messages.iter().map(|message| {
            let key = message.key.as_ref();
            let key = key.map_or("null".to_owned(), |key| format!("'{key}'"));
            let (id, body) = (message.id.simple(), message.body());
            format!("(x'{id}', '{TOPIC}', {key}, 'text/plain', utc_timestamp(6), '{body}')")
        });
        let insert = format!(
            "insert into outbox_message (id, topic, message_key, content_type, created_at, payload) \
             values {}",
            rows.collect::<Vec<_>>().join(",")
        );
        let began = Instant::now();
        self.run(insert).await?;
        Ok(began.elapsed() <= INSERT_WITHIN)
    }

    pub async fn commit(&mut self) -> Result<()> {
        self.run("commit").await?;
        self.ledger.lock().acknowledge(self.transaction);
        Ok(())
    }

    /// Prepares the XA transaction, and returns its number.
    pub async fn prepare(&mut self) -> Result<usize> {
        let name = self.transaction;
        self.run(format!("xa end '{name}'; xa prepare '{name}'"))
            .await?;
        Ok(name)
    }

    /// Commits a prepared XA transaction, which may be that of a closed connection.
    pub async fn commit_prepared(&mut self, transaction: usize) -> Result<()> {
        self.run(format!("xa commit '{transaction}'")).await?;
        self.ledger.lock().acknowledge(transaction);
        Ok(())
    }

    pub async fn run(&mut self, sql: impl Into<String>) -> Result<()> {
        run(&mut self.connection, sql).await
    }

    async fn book(&mut self, batch: &Batch, is_direct: bool) -> Result<Vec<Planned>> {
        let (transaction, turn) = (self.transaction, self.turn);
        let (call, messages) = self.ledger.lock().call(transaction, turn, batch, is_direct);
        self.run(format!("insert into ledger values ({call})"))
            .await?;
        Ok(messages)
    }
}
