//! The usual polling relay, written with care: it locks a large batch at READ COMMITTED, sends all
//! of it at once, and deletes it. Each destination has its own rows, connection and producer.

use anyhow::{Context, Result};
use rdkafka::ClientConfig;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, Row};
use tokio::task::{JoinSet, block_in_place};
use uuid::Uuid;

use super::database::{Database, Table};
use super::stand::Stand;
use crate::debezium::figures::Figures;

/// A destination's rows are adjacent, and there is no second index to maintain.
pub const TABLE: &str = "create table queue (
    destination int not null, n bigint not null, id binary(16) not null,
    topic varbinary(249) not null, message_key varbinary(512), payload mediumblob not null,
    primary key (destination, n))";

const LOCK: &str = "select n, id, topic, message_key, payload from queue where destination = ? \
                     order by n limit 5000 for update skip locked";

/// The settings of the outbox's producer.
const PRODUCER: [(&str, &str); 5] = [
    ("acks", "all"),
    ("enable.idempotence", "true"),
    ("linger.ms", "0"),
    ("batch.size", "1000000"),
    ("partitioner", "murmur2_random"),
];

/// Writes `count` rows for each destination, and measures their delivery. The relay runs in this
/// process, so its CPU time includes the sampling.
pub async fn drain(
    stand: &Stand,
    database: &mut Database,
    destinations: u64,
    count: u64,
) -> Result<Figures> {
    for destination in 0..destinations {
        database.fill(Table::Queue(destination), count).await?;
    }
    database.wait_for_purge().await?;
    let (before, records) = (stand.topic.records()?, count * destinations);
    let mut workers = JoinSet::new();
    for destination in 0..destinations {
        workers.spawn(relay(
            database.url.clone(),
            stand.kafka.address(),
            destination,
        ));
    }
    let figures = block_in_place(|| stand.measure(std::process::id(), before, records));
    while let Some(ended) = workers.join_next().await {
        ended??;
    }
    stand.expect(before, records)?;
    // Faster than waiting for the purge.
    database.run("truncate queue").await?;
    figures
}

async fn relay(url: String, kafka: String, destination: u64) -> Result<()> {
    let mut config = ClientConfig::new();
    for (name, value) in PRODUCER {
        config.set(name, value);
    }
    let producer: FutureProducer = config.set("bootstrap.servers", kafka).create()?;
    let mut connection = MySqlConnection::connect(&url).await?;
    let isolation = "set session transaction isolation level read committed";
    connection.execute(isolation).await?;
    loop {
        let mut tx = connection.begin().await?;
        let rows = tx.fetch_all(sqlx::query(LOCK).bind(destination)).await?;
        if rows.is_empty() {
            return Ok(tx.commit().await?);
        }
        let (mut numbers, mut sends) = (Vec::new(), Vec::new());
        for row in &rows {
            numbers.push(row.try_get::<i64, _>(0)?.to_string());
            let id = row.try_get::<Uuid, _>(1)?.to_string();
            let (key, value) = ("id", Some(&id));
            let record = FutureRecord::to(str::from_utf8(row.try_get(2)?)?)
                .key(row.try_get::<&[u8], _>(3)?)
                .payload(row.try_get::<&[u8], _>(4)?)
                .headers(OwnedHeaders::new().insert(Header { key, value }));
            sends.push(producer.send_result(record).map_err(|(error, _)| error)?);
        }
        for send in sends {
            let sent = send.await.context("the producer has stopped")?;
            sent.map_err(|(error, _)| error)?;
        }
        // By number: a range could delete a row that was committed after the SELECT.
        let delete = format!(
            "delete from queue where destination = {destination} and n in ({})",
            numbers.join(",")
        );
        tx.execute(AssertSqlSafe(delete)).await?;
        tx.commit().await?;
    }
}
