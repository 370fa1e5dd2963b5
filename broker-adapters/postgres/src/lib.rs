//! A table in another PostgreSQL database behind the outbox's `Broker` port: each message is a row
//! there, once.
//!
//! - [`ADAPTER`]: the entry in the table of adapters; `docs/brokers/postgres.md` is its page of the
//!   manual.
//! - `options`: from an address to checked options.
//! - `publish`: a part of a batch in one statement, which is one transaction.
//! - `classify`: what an error of the server means for a message and for all of them.

mod classify;
mod options;
mod publish;

pub use options::ADAPTER;
