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
//!     .on("orders.placed", |record, mut tx| async move {
//!         let order: Order = record.json()?;
//!         tx.push(order.id); // with sqlx: query("…").bind(order.id).execute(&mut **tx).await?
//!         Ok(())
//!     })
//!     .run(shutdown)
//!     .await
//! # }
//! ```
//!
//! The handler's writes and the inbox row that says "this id was applied" commit in one
//! transaction, and the offset is committed after it. A crash anywhere in between means that the
//! record is read again, found in the inbox, and skipped.
//!
//! A tour, in reading order:
//!
//! - [`Consumer`]: the builder. `running`: the start and the end of a run.
//! - [`HandlerTx`], [`HandlerError`]: what a handler is given and what it may answer.
//! - `reader`: one task that fetches, spreads records over the workers by key, commits offsets.
//!   `acks` has it commit early. A consumer [without a broker](Consumer::without_broker) has none.
//! - `queue`: the bounded queue in front of each worker.
//! - `contract`: the workers on PostgreSQL and MySQL, and the queue in the database.
//! - `worker`, `transaction`: the workers on any other inbox, which retry in memory.
//! - `reading`, `progress`: what a source said, and which offset may be committed on account of it. Pure.
//! - [`record_id`]: the identity by which a record is recognised.
//! - [`Replies`], [`reply()`]: request and reply, each a message.
//! - [`metrics`], [`Health`], `notices`, `postponed`, `reporter`: what an operator sees.
//! - [`testing`]: a source and an inbox in memory, to test handlers with.

pub mod limits;
pub mod metrics;
pub mod testing;

mod consumer;
mod contract;
mod error;
mod fallback;
mod handler;
mod identity;
mod jobs;
mod maintenance;
mod monitoring;
mod reader;
mod request;
mod settings;
mod state;
mod transaction;

#[cfg(test)]
#[path = "../tests/unit/mod.rs"]
mod tests;

pub use commitsend_lite::Handlers;
pub use consumer::{Consumer, DeadPolicy};
pub use error::ConsumerError;
pub use handler::{DeadRecord, HandlerError, HandlerTx};
pub use identity::record_id;
pub use monitoring::health::{Health, HealthState};
pub use request::{CORRELATION_ID, REPLY_TO, Replies, Waiting, reply};
