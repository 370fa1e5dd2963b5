//! One connection to a tenant. Each call enters its ledger table in the transaction of the messages.

use std::time::{Duration, Instant};

use anyhow::Result;
use outbox_core::Message;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, SqliteConnection};

use super::books::Shared;
use super::tenants::Tenant;
use crate::ledger::Planned;
use crate::witness::TOPIC;
use crate::writing::Batch;

const ENQUEUE: &str = "
    select count(outbox.enqueue_bytes($1, convert_to(body, 'UTF8'), 'text/plain', key => key,
                     id => id, deliver_after => clock_timestamp() + make_interval(secs => $2)))
      from unnest($3::uuid[], $4::text[], $5::text[]) m (id, key, body)";

enum Connection {
    Postgres(PgConnection),
    Sqlite(SqliteConnection),
}

/// A connection. After an error it is of no more use.
pub struct Writer {
    connection: Connection,
    books: Shared,
    database: usize,
}

impl Writer {
    pub async fn connect(tenant: &Tenant, books: &Shared) -> Result<Self> {
        let connection = match tenant.is_sqlite() {
            true => Connection::Sqlite(SqliteConnection::connect(&tenant.url).await?),
            false => Connection::Postgres(PgConnection::connect(&tenant.url).await?),
        };
        Ok(Self {
            connection,
            books: books.clone(),
            database: tenant.number,
        })
    }

    /// Begins a transaction and enqueues, with a `delay` if given. Returns the number of the call.
    pub async fn enqueue(&mut self, batch: &Batch, delay: Option<Duration>) -> Result<usize> {
        let due = delay.map(|delay| Instant::now() + delay);
        let (call, messages) = self.books.lock().call(self.database, batch, due);
        self.begin().await?;
        self.run(format!("insert into ledger values ({call})"))
            .await?;
        match &mut self.connection {
            Connection::Postgres(connection) => {
                sqlx::query(ENQUEUE)
                    .bind(TOPIC)
                    .bind(delay.map(|delay| delay.as_secs_f64()))
                    .bind(Vec::from_iter(messages.iter().map(|m| m.id)))
                    .bind(Vec::from_iter(messages.iter().map(|m| m.key.clone())))
                    .bind(Vec::from_iter(messages.iter().map(Planned::body)))
                    .execute(connection)
                    .await?;
            }
            Connection::Sqlite(connection) => {
                let messages = Vec::from_iter(messages.into_iter().map(|m| message(m, delay)));
                let outbox = outbox_sqlite::Outbox::default();
                outbox.enqueue_all(connection, messages).await?;
            }
        }
        Ok(call)
    }

    /// Commits the transaction of `call`, or rolls it back.
    pub async fn end(&mut self, call: usize, commits: bool) -> Result<()> {
        if !commits {
            return self.run("rollback").await;
        }
        self.run("commit").await?;
        self.books.lock().acknowledge(call, Instant::now());
        Ok(())
    }

    /// Waits for the transactions that are still ending, and copies the ledger table to the books.
    pub async fn read_ledger(mut self) -> Result<()> {
        const CALLS: &str = "select call from ledger";
        self.begin().await?;
        let calls: Vec<i64> = match &mut self.connection {
            Connection::Postgres(connection) => {
                let lock = "set lock_timeout = '30s'; lock table ledger in share mode";
                sqlx::raw_sql(lock).execute(&mut *connection).await?;
                sqlx::query_scalar(CALLS).fetch_all(connection).await?
            }
            Connection::Sqlite(connection) => {
                sqlx::query_scalar(CALLS).fetch_all(connection).await?
            }
        };
        let calls = calls.into_iter().map(|call| call as usize).collect();
        self.books.lock().commit(self.database, calls);
        self.run("rollback").await
    }

    pub async fn run(&mut self, sql: impl Into<String>) -> Result<()> {
        let sql = sqlx::raw_sql(AssertSqlSafe(sql.into()));
        match &mut self.connection {
            Connection::Postgres(connection) => sql.execute(connection).await.map(drop)?,
            Connection::Sqlite(connection) => sql.execute(connection).await.map(drop)?,
        }
        Ok(())
    }

    async fn begin(&mut self) -> Result<()> {
        match self.connection {
            Connection::Postgres(_) => self.run("begin").await,
            Connection::Sqlite(_) => self.run("begin immediate").await,
        }
    }
}

fn message(planned: Planned, delay: Option<Duration>) -> Message {
    let mut message = Message::bytes(TOPIC, planned.body()).id(planned.id);
    message.key = planned.key;
    match delay {
        Some(delay) => message.delay(delay),
        None => message,
    }
}
