//! Applies each message exactly once: handlers inside the inbox transaction.
//!
//! ```
//! # use std::sync::Arc;
//! # use outbox_consumer::{Consumer, ConsumerError, testing::{MemoryInbox, MemorySource}};
//! # use tokio_util::sync::CancellationToken;
//! # #[derive(serde::Deserialize)]
//! # struct Order { id: u64 }
//! # async fn example(shutdown: CancellationToken) -> Result<(), ConsumerError> {
//! # let (source, inbox) = (Arc::new(MemorySource::new()), MemoryInbox::<u64>::new());
//! Consumer::new(source, inbox)
//!     .name("billing")
//!     .on("orders", |record, mut tx| async move {
//!         let order: Order = record.json()?;
//!         tx.push(order.id); // with sqlx: query("…").bind(order.id).execute(&mut **tx).await?
//!         Ok(())
//!     })
//!     .run(shutdown)
//!     .await
//! # }
//! ```
//!
//! The handler's writes and the inbox row for the message's id commit in one
//! transaction, and the offset is committed after it. A crash anywhere in between means that the
//! record is read again, found in the inbox, and skipped.
//!
//! [`Consumer`] is the builder. A handler receives a [`HandlerTx`], and may return a
//! [`HandlerError`]. The crate's `README.md` has the rules that the runtimes of all languages share.
//!
//! # Layers
//! A module imports only from the rows below its own. A test checks the code against this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `consumer` | The builder, and the start and the end of a run |
//! | `contract` | The workers on PostgreSQL and MySQL, and the fetch from the queue in the database |
//! | `fallback` | The workers on any other inbox, which retry in memory |
//! | `maintenance` | Heartbeats, progress reports and pruning |
//! | `state` | What all tasks share: the pool, the calls of the schema, delays and outages |
//! | `jobs`, `transaction` | The messages in memory with their scheduler, and the calls of handlers |
//! | `reader` | Fetches from a broker, fills the buffers, and commits offsets |
//! | `monitoring`, `metrics` | [`Health`], alerts, reports and [metrics](mod@crate::metrics) |
//! | `settings`, `request`, `identity` | The defaults, [`Replies`] and [`record_id`] |
//! | `handler`, `backoff`, `testing` | A handler's types, pauses, and [in-memory ports](testing) |
//! | `partitioner`, `panics`, `limits`, `error` | The buffer of each key, caught panics, constants and errors |

pub mod limits;
pub mod metrics;
pub mod testing;

mod backoff;
mod consumer;
mod contract;
mod error;
mod fallback;
mod handler;
mod identity;
mod jobs;
mod maintenance;
mod monitoring;
mod panics;
mod partitioner;
mod reader;
mod request;
mod settings;
mod state;
mod transaction;

#[cfg(test)]
#[path = "../tests/unit/mod.rs"]
mod tests;

pub use commitsend_lite::{Delivery, Handlers, UnknownTypeError, WithoutTransaction};
pub use consumer::Consumer;
pub use error::ConsumerError;
pub use handler::{DeadRecord, HandlerError, HandlerTx};
pub use identity::record_id;
pub use monitoring::health::{Health, HealthState};
pub use outbox_core::Isolation;
pub use request::{CORRELATION_ID, REPLY_TO, Replies, Waiting, reply};
pub use settings::{DeadPolicy, UnknownTypePolicy};
