//! Every feature of the crate, against real PostgreSQL and SQLite.

mod manual;
mod messages;
mod support;
mod with_diesel;
mod with_diesel_async;
mod with_sqlx;
mod with_tokio_postgres;

/// The code of `docs/quickstart/rust.md`. `clients/conformance/test_rust.py` compares and runs it.
#[expect(dead_code, reason = "only compiled here")]
mod quickstart {
    mod consumer;
    mod producer;
}
