//! What the tests share: real servers, ledgers and the conformance suites.
//!
//! - [`postgres`]: PostgreSQL servers that may be filled, killed, copied and promoted.
//! - [`mysql`]: databases on MySQL and MariaDB.
//! - [`conformance`]: the contract of a store, case by case.
//! - [`node`]: relay, log and consumer in one process that a test may kill.
//! - [`flights`]: real events end to end, with kills on the way.
//! - [`servers`]: every other server, Apache Kafka for one.
//! - [`librdkafka`]: that library's own test suite.
//! - [`condition`]: polling for a condition.
//! - [`ledger`]: what was committed against what was applied.
//! - [`seed`]: random numbers that replay.

pub mod condition;
pub mod conformance;
pub mod flights;
pub mod ledger;
pub mod librdkafka;
pub mod mysql;
pub mod node;
pub mod postgres;
pub mod seed;

pub use outbox_test_servers as servers;
// Only tests use it, but a dev-dependency cannot be optional.
#[cfg(feature = "brokers")]
use outbox_zookeeper as _;

use std::path::PathBuf;

use outbox_core::{Destination, OnDead, Order, RetryPolicy, Start};

/// A destination for every topic, ordered by key.
pub fn destination(name: &str, start: Start) -> Destination {
    Destination {
        name: name.to_owned(),
        patterns: vec!["*".parse().expect("a star is a pattern")],
        broker: "log:test".to_owned(),
        order: Order::Key,
        on_dead: OnDead::BlockKey,
        retry: RetryPolicy::default(),
        start,
        paused: false,
    }
}

/// An example of this workspace, built with the tests.
///
/// # Panics
/// When it was not built.
pub fn example(name: &str) -> PathBuf {
    let profile = outbox_test_servers::downloads::profile_folder().expect("a folder of Cargo");
    let example = profile.join("examples").join(name);
    assert!(
        example.is_file(),
        "{} is missing: add it to the `programs` of its suite in tests/suites.toml",
        example.display()
    );
    example
}
