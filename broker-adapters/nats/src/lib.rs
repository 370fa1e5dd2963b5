//! NATS JetStream behind the outbox's `Broker` and `Source` ports.
//!
//! - [`ADAPTER`]: the entry in the table of adapters; `docs/brokers/nats.md` is its page of the
//!   manual.
//! - `options`: from an address to checked options.
//! - `publish`: messages concurrently, those of a key one after the other, each with its
//!   acknowledgement.
//! - `ids`: the `Nats-Msg-Id` of a message, and when to replace it.
//! - `link`: the connection, which matches responses to requests.
//! - `classify`: what a response means for its message and for its subject.
//! - `source`, `cursor`: streams for consumers.
//! - `shelf`: reads streams without consuming.
//! - [`headers`]: CloudEvents attributes and other headers in characters that NATS takes.

mod classify;
mod cursor;
pub mod headers;
mod ids;
mod link;
mod options;
mod publish;
mod shelf;
mod source;

pub use options::ADAPTER;
