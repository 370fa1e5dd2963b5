//! A consumer whose handler fails, stalls and panics, by seed. Each application is a row.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use outbox_broker_adapters::source;
use outbox_consumer::{Consumer, HandlerError};
use outbox_mysql::MySqlInbox;
use outbox_postgres::PostgresInbox;
use outbox_tests::seed::Seed;
use rand::RngExt;
use sqlx::mysql::MySqlPoolOptions;
use sqlx::postgres::PgPoolOptions;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// What a consumer program is told.
#[derive(Clone, Debug, Args)]
pub struct Arguments {
    /// Where inbox and effects are
    pub database: String,
    /// Where records come from
    pub broker: String,
    /// A topic pattern
    pub topics: String,
    /// Group, and name of the consumer
    pub group: String,
    /// Of the handler's moods
    pub seed: u64,
}

const APPLY: &str = "insert into public.applied_message (message_id) values ($1)";

/// On MySQL a batch is one row, because a statement for each message would dominate a long run.
const APPLY_BATCH: &str = "insert into applied (messages, ids) values (?, ?)";

/// Consumes until `shutdown`.
///
/// # Errors
/// The consumer stops with an error.
pub async fn run(arguments: Arguments, shutdown: CancellationToken) -> Result<()> {
    let source = source(&arguments.broker, &arguments.group).await?;
    let moods = Arc::new(Mutex::new(Seed::new(arguments.seed)));
    let mood = move |among: u32| {
        moods
            .lock()
            .map_or(0, |mut moods| moods.random_range(0..among))
    };
    if outbox_mysql::is_url(&arguments.database) {
        let pool = MySqlPoolOptions::new().connect_lazy(&arguments.database)?;
        let consumer = Consumer::new(source, MySqlInbox::new(pool)).name(arguments.group);
        let consumer = consumer.on_batch(&arguments.topics, move |records, mut tx| {
            let mood = mood(1_000);
            async move {
                let ids = records
                    .iter()
                    .map(|record| record.id.unwrap_or(Uuid::max()));
                sqlx::query(APPLY_BATCH)
                    .bind(records.len() as u64)
                    .bind(ids.flat_map(Uuid::into_bytes).collect::<Vec<u8>>())
                    .execute(&mut **tx)
                    .await?;
                misbehave(mood).await
            }
        });
        return Ok(consumer.run(shutdown).await?);
    }
    let pool = PgPoolOptions::new().connect_lazy(&arguments.database)?;
    Consumer::new(source, PostgresInbox::new(pool))
        .name(arguments.group)
        .batch(256)
        .on(&arguments.topics, move |record, mut tx| {
            let mood = mood(10_000);
            async move {
                sqlx::query(APPLY)
                    .bind(record.id.map(|id| id.to_string()))
                    .execute(&mut **tx)
                    .await?;
                misbehave(mood).await
            }
        })
        .run(shutdown)
        .await?;
    Ok(())
}

async fn misbehave(mood: u32) -> Result<(), HandlerError> {
    match mood {
        0..3 => tokio::time::sleep(Duration::from_millis(200)).await,
        3..6 => return Err(std::io::Error::other("not now").into()),
        6..8 => panic!("the handler panics, as it was told to"),
        _ => {}
    }
    Ok(())
}
