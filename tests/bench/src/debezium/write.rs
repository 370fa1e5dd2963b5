//! Business transactions per second with SQL `enqueue()`, with a client package's statement, and
//! with an INSERT into Debezium's table.
//!
//! Nothing reads the messages. Each side has one pgbench, which is suspended during the others'
//! turns. Its connections stay warm, so turns can be short and all sides see the same noise.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use outbox_tests::postgres::Binaries;
use outbox_tests::servers::{Server, kafka};
use serde_json::Value;

use super::Side;
use super::database::{Database, Postgres};
use super::figures::{Ratio, Runs};
use super::options::Options;

const CLIENTS: u32 = 8;
pub const TURN: Duration = Duration::from_millis(400);

/// Turns of each side for each of `--runs`.
pub const TURNS_PER_RUN: u64 = 15;

/// Each side's name and table. With a pgbench protocol, the client binds a typed and traced
/// event as an application does. Without one, SQL builds a message without headers.
const SIDES: [(&str, Side, Option<&str>); 6] = [
    ("outbox", Side::Outbox, None),
    ("debezium", Side::Debezium, None),
    ("package", Side::Outbox, Some("extended")),
    ("insert", Side::Debezium, Some("extended")),
    ("package_prepared", Side::Outbox, Some("prepared")),
    ("insert_prepared", Side::Debezium, Some("prepared")),
];

const RATIOS: [Ratio; 3] = [
    ("ratio", "outbox", "debezium"),
    ("ratio_package", "package", "insert"),
    (
        "ratio_package_prepared",
        "package_prepared",
        "insert_prepared",
    ),
];

/// Prints the Python package's statement for a typed event with a key. Its parameters are the topic,
/// the payload, the content type, the key and the headers.
const PRINT_STATEMENT: &str = "from commitsend import Message, _message, _sql
rows = _message.to_rows([Message('orders', {}, key='k', type='t')])
print(_sql.enqueue(rows, 'outbox', False).named())";

const INSERT: &str =
    "insert into outboxevent values (gen_random_uuid(), :p1, :p4, :type, :p2, :trace)";

/// Where Debezium's event router reads a trace from.
const ADD_TRACE: &str = "alter table outboxevent add tracingspancontext varchar(256)";

const TYPE: &str = "order.placed";
const TRACE: &str = "00-a1a1a1a1a1a1a1a1a1a1a1a1a1a1a1a1-b2b2b2b2b2b2b2b2-01";

/// Runs the row. It needs no connector, so `--ours` changes nothing.
pub async fn run(options: &Options, postgres: &Postgres) -> Result<Value> {
    let mut writers = Vec::new();
    for (name, side, protocol) in SIDES {
        let mut database =
            Database::create(postgres, side, &options.binary, &["orders".to_owned()]).await?;
        let clients = match (protocol, side) {
            (None, _) => database.start_clients(CLIENTS, None)?,
            (Some(protocol), Side::Debezium) => {
                database.execute(ADD_TRACE).await?;
                start_binding(&database, protocol, INSERT)?
            }
            (Some(protocol), _) => start_binding(&database, protocol, &package_statement()?)?,
        };
        turn(&mut database, &clients, Duration::from_secs(1)).await?;
        writers.push((name, database, clients));
    }
    let mut runs = Runs::default();
    for _ in 0..options.run.size(options.runs * TURNS_PER_RUN) {
        for (name, database, clients) in &mut writers {
            let rate = turn(database, clients, TURN).await?;
            runs.add(name, vec![("transactions_per_s".to_owned(), rate.round())]);
        }
    }
    for (_, database, clients) in writers {
        drop(clients);
        database.remove(postgres).await?;
    }
    let summary = runs.summary(&RATIOS);
    options.run.say(format!("write: {summary}"));
    Ok(summary)
}

fn package_statement() -> Result<String> {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python/src");
    let mut python = Command::new("python3");
    python
        .args(["-B", "-c", PRINT_STATEMENT])
        .current_dir(source);
    let output = python.output().context("cannot run python3")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "python3 failed:\n{errors}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Like [`Database::start_clients`], for a statement with the parameters of [`PRINT_STATEMENT`].
fn start_binding(database: &Database, protocol: &str, statement: &str) -> Result<Server> {
    let binaries = Binaries::with_programs(&["pgbench"])?;
    let binaries = binaries.context("pgbench is missing. Hint: install postgresql")?;
    let mut process = Server::empty("pgbench", kafka::GREETING)?;
    let script = format!(
        "\\set p4 random(1, 4000)\n\
         begin;\n\
         insert into orders (customer, note) values (:p4, 'an order');\n\
         {statement};\n\
         commit;\n"
    );
    std::fs::write(process.folder().join("script.sql"), script)?;
    let payload = serde_json::json!({"id": 123_456, "ts": 1.7e9, "pad": "x".repeat(250)});
    let headers = serde_json::json!({"ce_type": TYPE, "traceparent": TRACE});
    let mut pgbench = Command::new(binaries.program("pgbench"));
    pgbench
        .args(["--no-vacuum", "--protocol", protocol, "--file=script.sql"])
        .args(["--time=3600", "--jobs=2", &format!("--client={CLIENTS}")])
        .args([
            "-Dp1=orders",
            &format!("-Dp2={payload}"),
            "-Dp3=application/json",
            &format!("-Dp5={headers}"),
            &format!("-Dtype={TYPE}"),
            &format!("-Dtrace={TRACE}"),
        ])
        .arg(&database.url);
    process.launch(pgbench)?;
    Ok(process)
}

/// Lets the clients run for `length`, and returns their transactions per second.
pub async fn turn(database: &mut Database, clients: &Server, length: Duration) -> Result<f64> {
    let (before, started) = (database.started().await?, Instant::now());
    clients.resume()?;
    tokio::time::sleep(length).await;
    clients.pause()?;
    let seconds = started.elapsed().as_secs_f64();
    let count = database.started().await? - before;
    let log = clients.log_tail();
    ensure!(!log.contains("error"), "pgbench failed:\n{log}");
    Ok(count as f64 / seconds)
}
