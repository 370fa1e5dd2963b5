//! A consumer whose handler stores each message, and fails as the header `label` requests.
//!
//! | the label ends with | the handler |
//! |---|---|
//! | `flaky` | Fails its first attempt |
//! | `held` | Postpones the message while the file `hold` exists |
//! | `poison` | Fails permanently while the file `bug` exists |
//! | `crash` | Kills its process if it can delete the file `crash` |

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use commitsend::sqlx_mysql::MySqlInbox;
use commitsend::sqlx_postgres::PostgresInbox;
use commitsend::sqlx_sqlite::{self, SqliteInbox};
use commitsend::{Consumer, HandlerError, Inbox, Record, record_id};
use rustix::process::{Signal, getpid, kill_process};
use sqlx::{MySql, MySqlPool, PgPool, Postgres, Sqlite, Transaction};
use tokio_util::sync::CancellationToken;

/// The wait after a failure. A shorter one costs CPU while messages are held.
const BACKOFF: Duration = Duration::from_millis(500);

/// What the consumer reads, and where it stores the effects.
#[derive(Clone, Debug, Args)]
pub struct Arguments {
    /// The URL of the database with the inbox and the effects
    database: String,
    /// A broker's URL, or `inbox:`
    source: String,
    /// The consumer's name
    name: String,
    /// A topic pattern
    topics: String,
}

trait Effects: Send + 'static {
    fn store(
        &mut self,
        record: &Record,
        label: &str,
    ) -> impl Future<Output = sqlx::Result<()>> + Send;
}

macro_rules! effects {
    ($database:ty, $placeholders:literal) => {
        impl Effects for Transaction<'static, $database> {
            async fn store(&mut self, record: &Record, label: &str) -> sqlx::Result<()> {
                let insert = concat!(
                    "insert into effect (id, label, store, topic, message_key, payload) values ",
                    $placeholders
                );
                // A pooler in transaction mode keeps no prepared statement.
                let query = sqlx::query(insert)
                    .persistent(false)
                    .bind(record_id(record).to_string())
                    .bind(label)
                    .bind(record.headers.get("outbox-store").map(String::as_str))
                    .bind(&*record.partition.topic)
                    .bind(record.key.as_deref())
                    .bind(&*record.payload);
                query.execute(&mut **self).await.map(drop)
            }
        }
    };
}

effects!(Postgres, "($1, $2, $3, $4, $5, $6)");
effects!(MySql, "(?, ?, ?, ?, ?, ?)");
effects!(Sqlite, "(?, ?, ?, ?, ?, ?)");

pub(super) async fn run(arguments: &Arguments, shutdown: CancellationToken) -> Result<()> {
    let url = arguments.database.as_str();
    if let Some(path) = url.strip_prefix("sqlite:") {
        let inbox = SqliteInbox::new(sqlx_sqlite::pool(path).await?);
        consume(inbox, 1, arguments, shutdown).await
    } else if outbox_mysql::is_url(url) {
        let inbox = MySqlInbox::new(MySqlPool::connect_lazy(url)?);
        consume(inbox, 3, arguments, shutdown).await
    } else {
        let inbox = PostgresInbox::new(PgPool::connect_lazy(url)?);
        consume(inbox, 3, arguments, shutdown).await
    }
}

async fn consume<I: Inbox<Tx: Effects>>(
    inbox: I,
    workers: usize,
    arguments: &Arguments,
    shutdown: CancellationToken,
) -> Result<()> {
    let source = commitsend::source(&arguments.source, &arguments.name).await?;
    let consumer = Consumer::new(source, inbox)
        .name(arguments.name.clone())
        .workers(workers)
        .initial_backoff(BACKOFF)
        .max_backoff(BACKOFF)
        .on(&arguments.topics, |record, mut tx| async move {
            let label = match record.headers.get("label") {
                _ if record.is_tombstone() => "tombstone",
                Some(label) => label.as_str(),
                None => "",
            };
            // The effect comes first, so that each failure has something to roll back.
            tx.store(&record, label).await?;
            misbehave(label, tx.attempt())
        });
    Ok(consumer.run(shutdown).await?)
}

fn misbehave(label: &str, attempt: u32) -> Result<(), HandlerError> {
    const REASON: &str = "the label requests this failure";
    match label.rsplit('-').next() {
        Some("flaky") if attempt == 1 => Err(HandlerError::transient(REASON)),
        Some("held") if Path::new("hold").exists() => {
            Err(HandlerError::retry_after(BACKOFF, REASON))
        }
        Some("poison") if Path::new("bug").exists() => Err(HandlerError::permanent(REASON)),
        Some("crash") if std::fs::remove_file("crash").is_ok() => {
            Ok(kill_process(getpid(), Signal::KILL)?)
        }
        _ => Ok(()),
    }
}
