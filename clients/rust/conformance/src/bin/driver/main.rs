//! The consumer that the conformance scenarios run. It uses only the public API.
#![expect(clippy::print_stdout, reason = "the scenarios read standard output")]

mod effects;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use commitsend::sqlx_mysql::MySqlInbox;
use commitsend::sqlx_postgres::PostgresInbox;
use commitsend::{
    CancellationToken, Consumer, DatabaseInbox, Delivery, HandlerError, HandlerTx, Handlers,
    Health, Inbox, Record, UnknownTypeError, UnknownTypePolicy,
};
use metrics_exporter_prometheus::PrometheusBuilder;
use outbox_conformance::{start, variable};
use serde::de::IgnoredAny;
use sqlx::pool::PoolOptions;
use sqlx::{MySql, PgPool, Pool, Postgres};

use effects::{Effects, apply, wait};

/// `pool` is for handlers that open no transaction.
async fn consume<I: Inbox<Tx: Effects>>(
    inbox: I,
    pool: impl Effects + Clone + Sync,
    shutdown: CancellationToken,
) -> Result<()> {
    let (name, source, mut url) = (
        variable("CONSUMER")?,
        variable("SOURCE")?,
        variable("BROKER_URL")?,
    );
    let mut pattern = source.as_str();
    if url.starts_with("amqp") {
        (url, pattern) = (format!("{url}?queue={source}"), "*");
    } else if url.starts_with("inbox:") {
        pattern = "*";
    }
    let millis = |name| anyhow::Ok(Duration::from_millis(variable(name)?.parse()?));
    let mut consumer = Consumer::new(commitsend::source(&url, &name).await?, inbox)
        .name(name)
        .workers(variable("WORKERS")?.parse()?)
        .max_attempts(variable("MAX_ATTEMPTS")?.parse()?)
        .max_pending(variable("MAX_PENDING")?.parse()?)
        .initial_backoff(millis("BACKOFF_MS")?)
        .max_backoff(millis("BACKOFF_MS")?)
        .handler_timeout(millis("HANDLER_TIMEOUT_MS")?)
        .report_interval(Duration::from_millis(200))
        .on_dead_letter(|dead| async move {
            println!("dead {} {}", dead.id, dead.attempts);
            Ok(())
        });
    if variable("ON_DEAD")? == "block_key" {
        consumer = consumer.on_dead_block_key();
    }
    if let Ok(header) = variable("ID_HEADER") {
        consumer = consumer.id_header(header);
    }
    if let Ok(instance) = variable("INSTANCE") {
        consumer = consumer.instance(instance);
    }
    if let Ok(connections) = variable("CONNECTIONS") {
        consumer = consumer.connections(connections.parse()?);
    }
    if let Ok(limit) = millis("SHUTDOWN_TIMEOUT_MS") {
        consumer = consumer.shutdown_timeout(limit);
    }
    consumer = match variable("ON_UNKNOWN_TYPE").as_deref() {
        Ok("dead_letter") => consumer.on_unknown_type(UnknownTypePolicy::DeadLetter),
        Ok(_) => consumer.on_unknown_type(UnknownTypePolicy::Retry),
        Err(_) => consumer,
    };
    consumer = match variable("LISTEN").as_deref() {
        Ok("false") => consumer.listen(false),
        Ok(direct) => consumer.listen_on(&PgPool::connect_lazy(direct)?),
        Err(_) => consumer,
    };
    tokio::spawn(print_health(consumer.health()));
    for topic in pattern.split(',') {
        consumer = with_handler(consumer, topic, pool.clone())?;
    }
    Ok(consumer.run(shutdown).await?)
}

fn with_handler<I: Inbox<Tx: Effects>>(
    consumer: Consumer<I>,
    pattern: &str,
    pool: impl Effects + Clone + Sync,
) -> Result<Consumer<I>> {
    let mode = variable("TRANSACTION").ok();
    let pool = (mode.as_deref() == Some("none")).then_some(pool);
    let deliver = move |records, delivery| deliver(records, delivery, pool.clone());
    Ok(match (variable("BATCH_SIZE"), mode) {
        (Ok(size), None) => consumer
            .batch_size(size.parse()?)
            .on_batch(pattern, batch(handle)),
        (Ok(size), Some(_)) => consumer
            .batch_size(size.parse()?)
            .on_batch_without_transaction(pattern, batch(deliver)),
        (Err(_), None) => consumer.handlers(pattern, table(handle)),
        (Err(_), Some(_)) => consumer.handlers_without_transaction(pattern, table(deliver)),
    })
}

type Records = Vec<Arc<Record>>;

fn batch<Tx, Fut>(handler: impl Fn(Records, Tx) -> Fut) -> impl Fn(Records, Tx) -> Fut {
    move |records, tx| {
        println!("batch {}", records.len());
        handler(records, tx)
    }
}

fn table<Tx, F, Fut>(handler: F) -> Handlers<Tx>
where
    F: Fn(Records, HandlerTx<Tx>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let Ok(types) = variable("TYPES") else {
        return Handlers::new().otherwise(move |record, tx| handler(vec![record], tx));
    };
    types.split(',').fold(Handlers::new(), |table, name| {
        let handler = handler.clone();
        table.on_with_record(name, move |_: IgnoredAny, record, tx| {
            handler(vec![record], tx)
        })
    })
}

async fn handle<Tx: Effects>(records: Records, mut tx: HandlerTx<Tx>) -> Result<(), HandlerError> {
    for record in records {
        // A batch handler has no table.
        let name = record.event_type();
        if variable("TYPES").is_ok_and(|types| !types.split(',').any(|known| known == name)) {
            return Err(UnknownTypeError::new(name).into());
        }
        wait(&record).await;
        apply(&record, tx.attempt(), &mut *tx).await?;
    }
    Ok(())
}

/// Applies the records on `pool`, or else in the closing transaction.
async fn deliver<Tx: Effects>(
    records: Records,
    delivery: Delivery<Tx>,
    mut pool: Option<impl Effects>,
) -> Result<(), HandlerError> {
    for record in &records {
        wait(record).await;
        if let Some(pool) = &mut pool {
            apply(record, delivery.attempt(), pool).await?;
        }
    }
    if pool.is_some() {
        return Ok(());
    }
    let closing = delivery.transaction(|mut tx| async move {
        for record in records {
            apply(&record, tx.attempt(), &mut *tx).await?;
        }
        Ok(())
    });
    closing.await
}

async fn print_health(health: Health) {
    let mut printed = None;
    loop {
        let state = health.state();
        if printed.replace(state) != Some(state) {
            println!("health {state}");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn pool<D: sqlx::Database>(url: &str, size: u32) -> sqlx::Result<Pool<D>> {
    PoolOptions::new().max_connections(size).connect_lazy(url)
}

#[tokio::main]
async fn main() -> Result<()> {
    let (shutdown, url) = (start()?, variable("DATABASE_URL")?);
    let metrics = PrometheusBuilder::new().install_recorder()?;
    let is_generic = variable("VARIANT").is_ok();
    let size = variable("POOL_SIZE").map_or(Ok(10), |size| size.parse())?;
    if url.starts_with("mysql") {
        let (pool, second) = (pool::<MySql>(&url, size)?, pool::<MySql>(&url, 2)?);
        match is_generic {
            true => consume(DatabaseInbox::new(pool), second, shutdown).await?,
            false => consume(MySqlInbox::new(pool), second, shutdown).await?,
        }
    } else {
        let (pool, second) = (pool::<Postgres>(&url, size)?, pool::<Postgres>(&url, 2)?);
        match is_generic {
            true => consume(DatabaseInbox::new(pool), second, shutdown).await?,
            false => consume(PostgresInbox::new(pool), second, shutdown).await?,
        }
    }
    for line in metrics.render().lines() {
        if let Some(counter) = line.strip_prefix("outbox_consumer_")
            && let Some((name, rest)) = counter.split_once("_total{")
            && let Some((_, value)) = rest.rsplit_once(' ')
        {
            println!("metric outbox.consumer.{name} {value}");
        }
    }
    Ok(())
}
