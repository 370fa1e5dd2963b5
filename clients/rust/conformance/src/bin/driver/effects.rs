//! What a handler does with one record: it waits, calls `apply`, and acts on the result.

use std::path::PathBuf;
use std::time::Duration;

use commitsend::{HandlerError, Message, Outbox, Record, Uuid, record_id};
use rustix::process::{Signal, getpid, kill_process};
use sqlx::{AssertSqlSafe, Executor, MySql, Pool, Postgres, Row, Transaction};
use tokio::time::sleep;

/// The handler's statements.
pub trait Effects: Send + 'static {
    fn apply(
        &mut self,
        record: &Record,
        attempt: i32,
    ) -> impl Future<Output = sqlx::Result<String>> + Send;

    fn run(&mut self, sql: &str) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Runs a statement whose placeholders do not match its two arguments.
    fn mistake(&mut self) -> impl Future<Output = sqlx::Result<()>> + Send;

    fn enqueue(
        &mut self,
        message: Message,
    ) -> impl Future<Output = Result<(), HandlerError>> + Send;
}

macro_rules! effects {
    ($database:ty, $apply:literal $(then $unprepared:literal)?, $mistake:literal, $persistent:literal) => {
        impl Effects for Pool<$database> {
            /// Behind a pooler, sqlx needs a transaction even for one statement.
            async fn apply(&mut self, record: &Record, attempt: i32) -> sqlx::Result<String> {
                let mut tx = Pool::begin(self).await?;
                let result = tx.apply(record, attempt).await?;
                tx.commit().await.map(|()| result)
            }

            async fn run(&mut self, sql: &str) -> sqlx::Result<()> {
                self.execute(AssertSqlSafe(sql.to_owned())).await.map(drop)
            }

            async fn mistake(&mut self) -> sqlx::Result<()> {
                Pool::begin(self).await?.mistake().await
            }

            async fn enqueue(&mut self, message: Message) -> Result<(), HandlerError> {
                let mut tx = Pool::begin(self).await?;
                tx.enqueue(message).await?;
                Ok(tx.commit().await?)
            }
        }

        impl Effects for Transaction<'static, $database> {
            async fn apply(&mut self, record: &Record, attempt: i32) -> sqlx::Result<String> {
                let query = sqlx::query($apply)
                    .persistent($persistent)
                    .bind(record_id(record).to_string())
                    .bind(&*record.partition.topic)
                    .bind(record.key.as_deref())
                    .bind(&*record.payload)
                    .bind(attempt)
                    .bind(record.is_tombstone())
                    .bind(record.headers.get("x").map(|x| x.replace('\0', "")));
                $(
                    self.execute(query).await?;
                    let query = $unprepared;
                )?
                self.fetch_one(query).await?.try_get(0)
            }

            async fn run(&mut self, sql: &str) -> sqlx::Result<()> {
                self.execute(AssertSqlSafe(sql.to_owned())).await.map(drop)
            }

            async fn mistake(&mut self) -> sqlx::Result<()> {
                let query = sqlx::query($mistake).persistent($persistent);
                query.bind(1).bind(2).execute(&mut **self).await.map(drop)
            }

            async fn enqueue(&mut self, message: Message) -> Result<(), HandlerError> {
                Ok(Outbox::default().enqueue(self, message).await.map(drop)?)
            }
        }
    };
}

// PostgreSQL accepts an unused argument from sqlx, so its mistake lacks an argument instead.
effects!(
    Postgres,
    "select apply($1::uuid, $2, $3, $4, $5, $6, $7)",
    "select $3::integer",
    false
);
// A prepared call of a function can fail with error 1615 while other tests create routines.
effects!(
    MySql,
    "set @id = ?, @topic = ?, @key = cast(? as binary), @payload = cast(? as binary), @attempt = ?,
         @tombstone = ?, @x = ?"
        then "select cast(apply(@id, @topic, @key, @payload, @attempt, @tombstone, @x) as char)",
    "select ?",
    true
);

/// The waits that a payload asks for.
#[derive(Default, serde::Deserialize)]
struct Waits {
    sleep_ms: Option<u64>,
    wait_for: Option<PathBuf>,
}

/// Prints the end of the waits, also if the consumer drops the handler.
struct Waiting {
    id: Uuid,
    is_over: bool,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if !self.is_over {
            println!("cancelled {}", self.id);
        }
        println!("end {}", self.id);
    }
}

pub async fn wait(record: &Record) {
    let mut waiting = Waiting {
        id: record_id(record),
        is_over: false,
    };
    println!("type {} {}", waiting.id, record.event_type());
    println!("handler {}", waiting.id);
    let waits: Waits = record.json().unwrap_or_default();
    if let Some(millis) = waits.sleep_ms {
        sleep(Duration::from_millis(millis)).await;
    }
    while waits.wait_for.as_ref().is_some_and(|file| !file.exists()) {
        sleep(Duration::from_millis(20)).await;
    }
    waiting.is_over = true;
    drop(waiting);
}

pub async fn apply(
    record: &Record,
    attempt: u32,
    tx: &mut impl Effects,
) -> Result<(), HandlerError> {
    let result = tx.apply(record, attempt.try_into()?).await?;
    let (verb, statements) = result.split_once(' ').unwrap_or((&result, ""));
    if verb == "fail-with" {
        return Err(HandlerError::transient(format!("{statements}\0")));
    }
    if verb == "retry-after" {
        let delay = Duration::from_millis(statements.parse::<i64>()?.try_into().unwrap_or(0));
        return Err(HandlerError::retry_after(
            delay,
            "the scenario asked for a delay",
        ));
    }
    for statement in statements.split(";;").filter(|sql| !sql.is_empty()) {
        tx.run(statement).await?;
    }
    match verb {
        "ok" | "sql" => {}
        "permanent" => return Err(HandlerError::permanent("the scenario asks for a failure")),
        "unavailable" => return Err(HandlerError::outage("the scenario asked for an outage")),
        "swallow" => drop(tx.run("select 1/0").await),
        "mistake" => tx.mistake().await?,
        "follow-up" => {
            let mut message = Message::json("follow-up", &serde_json::json!({"follows": true}))?;
            message.headers = record.headers.clone();
            tx.enqueue(message.key("follow-up")).await?;
        }
        "hang" => sleep(Duration::from_secs(3600)).await,
        "crash" => kill_process(getpid(), Signal::KILL)?,
        _ => return Err(format!("the scenario asks for {verb}").into()),
    }
    Ok(())
}
