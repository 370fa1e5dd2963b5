//! The tests of the client packages and of the docs site, which pytest runs (`clients/conformance`).

use std::process::Command;

use anyhow::Result;
use outbox_test_servers::isolation::isolate;
use outbox_test_servers::mysql::{self, Flavor};
use outbox_test_servers::{kafka, rabbitmq};

use crate::cargo::{Built, build, program, root, step};
use crate::runner::{Ran, Show, run_tests};
use crate::{lanes, setup};

/// Compiles Go without optimization, as for the test servers, whose cached libraries then serve too.
const FAST_GO: [(&str, &str); 2] = [
    (
        "GOFLAGS",
        "-buildvcs=false '-gcflags=all=-N -l -dwarf=false'",
    ),
    ("GOGC", "400"),
];

/// Starts PostgreSQL, MySQL, Kafka and RabbitMQ 4, and runs pytest with `arguments`.
///
/// # Errors
/// When a server or pytest could not be started.
pub fn run(built: &Built, arguments: &[&str], show: Show) -> Result<Ran> {
    let postgres = lanes::own_server(built)?;
    let mysql = mysql::start(Flavor::MYSQL, &[])?;
    let (kafka, rabbitmq) = (kafka::start_with(&[])?, rabbitmq::start_newest()?);
    let mut command = Command::new(root().join("clients/conformance/run"));
    isolate(&mut command)
        .arg("--verbose")
        .args(arguments)
        .envs(FAST_GO)
        .env("CARGO", program())
        .env("OUTBOX_TEST_BINARY", built.program("outbox")?)
        .env("OUTBOX_TEST_KAFKA_URL", kafka.url())
        .env("OUTBOX_TEST_MYSQL_CLIENT", Flavor::MYSQL.client()?)
        .env("OUTBOX_TEST_MYSQL_URL", mysql.url())
        .env("OUTBOX_TEST_RABBITMQ_URL", rabbitmq.url());
    postgres.serve(&mut command);
    run_tests("the client packages", &mut command, show)
}

/// `cargo xtask bench clients`: starts Kafka, and runs `benchmark.py` with `arguments`.
///
/// # Errors
/// When something could not be started; `false` when the build or a measurement failed.
pub fn bench(arguments: &[&str]) -> Result<bool> {
    setup::provide()?;
    let rust = ["build", "--release", "-p", "outbox-conformance"];
    let Some(built) = build("build in release mode", &rust)? else {
        return Ok(false);
    };
    let kafka = kafka::start_with(&[])?;
    let mut command = Command::new(root().join("clients/conformance/run"));
    isolate(&mut command)
        .arg("benchmark.py")
        .args(arguments)
        .env("OUTBOX_BENCH_RUST", built.program("conformance-bench")?)
        .env("OUTBOX_TEST_KAFKA_URL", kafka.url());
    step("bench clients", &mut command)
}
