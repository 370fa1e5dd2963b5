//! Redis Streams (and Valkey's) behind the outbox's `Broker` port, and its groups for consumers.
//!
//! - [`ADAPTER`]: the entry in the table of adapters; `docs/brokers/redis.md` is its page of the
//!   manual.
//! - `options`: from an address to checked options.
//! - `publish`: messages concurrently, those of a key one after the other, each with its own
//!   response.
//! - `queue`: a group of one stream, for consumers.
//! - `shelf`: reads streams without consuming.
//! - `masters`: which servers take messages now: one, that of the sentinels, or those of a cluster.
//! - `witness`: sentinels and replicas, which confirm that a master has not been replaced.
//! - `server`: one connection; `progress`: its timeouts.
//! - `classify`: the scope of a server's error.
//! - [`entry`]: a message as fields of a stream's entry.
//! - [`RedisInbox`]: which messages were applied, for consumers whose effects are in no database;
//!   `dead`: the letters that it keeps.

mod classify;
mod dead;
pub mod entry;
mod inbox;
mod masters;
mod options;
mod progress;
mod publish;
mod queue;
mod server;
mod shelf;
mod witness;

pub use inbox::{RedisClaim, RedisInbox, RedisMarks};
pub use options::ADAPTER;
