//! The benchmark of the client packages.

use std::process::Command;

use anyhow::Result;
use outbox_test_servers::isolation::isolate;
use outbox_test_servers::kafka;

use crate::cargo::{root, step};
use crate::{bench, setup};

/// `cargo xtask bench clients`: starts Kafka, and runs `benchmark.py` with `arguments`.
///
/// # Errors
/// When something could not be started; `false` when the build or a measurement failed.
pub fn bench(arguments: &[&str]) -> Result<bool> {
    setup::provide(&["librdkafka", "python", "node", "java", "go"])?;
    let Some(built) = bench::build_release(&["conformance-bench"])? else {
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
