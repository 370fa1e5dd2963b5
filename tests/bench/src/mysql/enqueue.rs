//! Business transactions per second with `CALL outbox_enqueue`, and with a plain INSERT.
//!
//! Each transaction inserts an order and one message, with prepared statements. The plain INSERT
//! goes into Debezium's table. Nothing reads the messages.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::try_join_all;
use outbox_tests::servers::Server;
use serde_json::Value;
use sqlx::{Connection, Executor, MySqlConnection};
use uuid::Uuid;

use super::database::{Database, KEYS, PAYLOAD_BYTES, TOPIC, payload};
use super::stand::pid;
use crate::Run;
use crate::debezium::figures::{Ratio, Runs};
use crate::probe::cpu_seconds;

const CLIENTS: usize = 8;
const TURN: Duration = Duration::from_millis(700);

/// Measured turns of each side.
const TURNS: u64 = 9;

const ORDERS: &str =
    "create table orders (id bigint auto_increment primary key, customer int, note text)";
const ORDER: &str = "insert into orders (customer, note) values (?, 'an order')";

/// Each side's name and statement. The parameters are the topic, the payload, the key and, if
/// there is a fourth, the id.
const SIDES: [(&str, &str); 3] = [
    (
        "insert",
        "insert into outboxevent (aggregatetype, payload, aggregateid, id, type) \
         values (?, ?, ?, bin_to_uuid(?), 'placed')",
    ),
    ("enqueue", "call outbox_enqueue(?, ?, ?)"),
    (
        "enqueue_bytes",
        "call outbox_enqueue_bytes(?, ?, null, ?, null, null, null, ?)",
    ),
];

const RATIOS: [Ratio; 2] = [
    ("ratio", "enqueue", "insert"),
    ("ratio_bytes", "enqueue_bytes", "insert"),
];

pub async fn run(run: Run, server: &Server) -> Result<Value> {
    let mut database = Database::create(server, "enqueue").await?;
    database.run(ORDERS).await?;
    let clients = (0..CLIENTS).map(|_| MySqlConnection::connect(&database.url));
    let mut clients = try_join_all(clients).await?;
    let (mut all, mysql) = (Runs::default(), [pid(server)?]);
    for turn in 0..=run.size(TURNS) {
        for (side, statement) in SIDES {
            let (began, cpu) = (Instant::now(), cpu_seconds(&mysql));
            let writers = clients
                .iter_mut()
                .map(|c| write(c, statement, began + TURN));
            let count = try_join_all(writers).await?.iter().sum::<u64>() as f64;
            let figures = [
                (
                    "transactions_per_s",
                    (count / began.elapsed().as_secs_f64()).round(),
                ),
                ("mysql_cpu_us", (cpu_seconds(&mysql) - cpu) * 1e6 / count),
            ];
            // The first turn warms the connections up.
            if turn > 0 {
                all.add(
                    side,
                    figures.map(|(name, value)| (name.to_owned(), value)).into(),
                );
            }
        }
    }
    database.remove().await?;
    Ok(all.summary(&RATIOS))
}

/// Returns the number of transactions that it committed before `end`.
async fn write(client: &mut MySqlConnection, statement: &'static str, end: Instant) -> Result<u64> {
    let (body, mut count) = (payload(PAYLOAD_BYTES), 0);
    let has_id = statement.matches('?').count() == 4;
    while Instant::now() < end {
        let customer = rand::random_range(0..KEYS);
        let mut tx = client.begin().await?;
        tx.execute(sqlx::query(ORDER).bind(customer)).await?;
        let mut enqueue = sqlx::query(statement)
            .bind(TOPIC)
            .bind(&body)
            .bind(format!("k{customer}"));
        if has_id {
            enqueue = enqueue.bind(Uuid::now_v7());
        }
        tx.execute(enqueue).await?;
        tx.commit().await?;
        count += 1;
    }
    Ok(count)
}
