//! The tests of the client packages and of the docs site, which pytest runs (`clients/conformance`).

use std::process::Command;

use anyhow::Result;
use outbox_test_servers::isolation::isolate;
use outbox_test_servers::mysql::{self, Flavor};
use outbox_test_servers::{kafka, rabbitmq};

use crate::cargo::{Built, program, root};
use crate::lanes;
use crate::runner::{Ran, Show, run_tests};

/// pytest's arguments for the default run.
pub const DEFAULT: [&str; 2] = ["-m", "not long"];
/// pytest's arguments for `--long`.
pub const LONG: [&str; 2] = ["-m", "long"];

/// Starts PostgreSQL, MySQL, Kafka and RabbitMQ, and runs pytest with `arguments`.
///
/// # Errors
/// When a server or pytest could not be started.
pub fn run(built: &Built, arguments: &[&str], show: Show) -> Result<Ran> {
    let postgres = lanes::own_server(built)?;
    let mysql = mysql::start(Flavor::MYSQL, &[])?;
    let (kafka, rabbitmq) = (kafka::start_with(&[])?, rabbitmq::start()?);
    let mut command = Command::new(root().join("clients/conformance/run"));
    isolate(&mut command)
        .arg("--verbose")
        .args(arguments)
        .env("CARGO", program())
        .env("OUTBOX_TEST_BINARY", built.program("outbox")?)
        .env("OUTBOX_TEST_KAFKA_URL", kafka.url())
        .env("OUTBOX_TEST_MYSQL_URL", mysql.url())
        .env("OUTBOX_TEST_RABBITMQ_URL", rabbitmq.url());
    postgres.serve(&mut command);
    run_tests("the client packages", &mut command, show)
}
