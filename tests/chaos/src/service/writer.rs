//! Runs one transaction on a SQLite store for each line of JSON on standard input, and prints what
//! its calls returned.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use commitsend::sqlx_sqlite::{self, Outbox};
use commitsend::{Dedup, Headers, Message, Timer};
use serde::Deserialize;
use serde_json::{Value, json};
use sqlx::SqliteConnection;

/// The store.
#[derive(Clone, Debug, Args)]
pub struct Arguments {
    /// The store's file
    path: PathBuf,
}

#[derive(Deserialize)]
struct Transaction {
    calls: Vec<Call>,
    commit: bool,
}

/// Durations are in seconds.
#[derive(Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
enum Call {
    Enqueue {
        message: Fields,
    },
    EnqueueOnce {
        name: String,
        seconds: f64,
        message: Fields,
    },
    SetTimer {
        name: String,
        seconds: f64,
        max_wait: Option<f64>,
        message: Fields,
    },
    CancelTimer {
        name: String,
    },
}

#[derive(Deserialize)]
struct Fields {
    topic: String,
    key: String,
    headers: Headers,
    payload: String,
}

impl From<Fields> for Message {
    fn from(fields: Fields) -> Self {
        let mut message = Message::bytes(fields.topic, fields.payload).key(fields.key);
        message.headers = fields.headers;
        message.content_type("application/json")
    }
}

pub(super) async fn run(arguments: &Arguments) -> Result<()> {
    let (pool, outbox) = (sqlx_sqlite::pool(&arguments.path).await?, Outbox::default());
    for line in std::io::stdin().lines() {
        let Transaction { calls, commit } = serde_json::from_str(&line?)?;
        let mut tx = pool.begin_with("BEGIN IMMEDIATE").await?;
        let mut results = Vec::new();
        for call in calls {
            results.push(perform(&outbox, &mut tx, call).await?);
        }
        match commit {
            true => tx.commit().await?,
            false => tx.rollback().await?,
        }
        writeln!(std::io::stdout(), "{}", Value::Array(results))?;
    }
    Ok(())
}

async fn perform(outbox: &Outbox, tx: &mut SqliteConnection, call: Call) -> Result<Value> {
    let id = match call {
        Call::Enqueue { message } => outbox.enqueue(tx, message.into()).await?,
        Call::EnqueueOnce {
            name,
            seconds,
            message,
        } => {
            let dedup = Dedup::new(name, Duration::from_secs_f64(seconds));
            outbox.enqueue_once(tx, message.into(), &dedup).await?
        }
        Call::SetTimer {
            name,
            seconds,
            max_wait,
            message,
        } => {
            let mut timer = Timer::after(name, Duration::from_secs_f64(seconds), message.into());
            timer.max_wait = max_wait.map(Duration::from_secs_f64);
            outbox.set_timer(tx, timer).await?
        }
        Call::CancelTimer { name } => return Ok(json!(outbox.cancel_timer(tx, &name).await?)),
    };
    Ok(json!(id.to_string()))
}
