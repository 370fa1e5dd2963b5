//! A transactional outbox and inbox: enqueue a [`Message`] in your database transaction, and apply
//! each received message once.
//!
//! ```
//! use commitsend::testing::FakeOutbox;
//! use commitsend::{Driver, OutboxError, Handlers, Message, Outbox};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct OrderPlaced {
//!     id: i64,
//! }
//!
//! // `tx` is your transaction, such as sqlx's `&mut tx` or SeaORM's `&txn`.
//! async fn place_order(tx: impl Driver, id: i64) -> Result<(), OutboxError> {
//!     let event = Message::event("orders", "order.placed", &OrderPlaced { id })?;
//!     Outbox::default().enqueue(tx, event.key(id)).await?;
//!     Ok(())
//! }
//!
//! # #[tokio::main] async fn main() -> Result<(), OutboxError> {
//! let handlers = Handlers::new().on("order.placed", |order: OrderPlaced, _tx| async move {
//!     assert_eq!(order.id, 42);
//!     Ok(())
//! });
//!
//! // This test has no database. `testing::TestOutbox` does the same in a real transaction.
//! let mut fake = FakeOutbox::start();
//! fake.subscribe("orders", handlers);
//! place_order(fake.tx(), 42).await?;
//! assert_eq!(fake.drain().await?, 1);
//! # Ok(()) }
//! ```
//!
//! No feature is on by default. Enable one for your database driver, and one for each broker that
//! this process connects to. A service that needs neither `Consumer` nor `relay` can use the
//! smaller `commitsend-lite`, which has the same names. `docs/clients/rust.md` is the manual.
//!
//! | feature | adds |
//! |---|---|
//! | `sqlx08-postgres`, `sqlx08-mysql`, `sqlx09-postgres`, `sqlx09-mysql`, `sea-orm1`, `sea-orm2`, `diesel-postgres`, `diesel-mysql`, `tokio-postgres` | that driver, for [`Outbox`] and `DatabaseInbox` |
//! | `consumer` | `Consumer`, which needs no broker, and `source` for the URL `inbox:` |
//! | `kafka`, `rabbitmq` and the other brokers | that broker for `source` and `connect`, and the feature `consumer` |
//! | `relay` | the module `relay`, to run a relay in your process |
//! | `sqlx-postgres`, `sqlx-mysql`, `sqlx-sqlite` | the relay's store, erasure and a faster inbox on sqlx 0.9, in a module of that name |
//! | `tokio-postgres`, `diesel`, `diesel-async` | an `Outbox` with erasure, in a module of that name |
//! | `zookeeper` | `ZookeeperInbox` |
//! | `opentelemetry` | `trace_context` |

#[cfg(feature = "diesel")]
pub mod diesel;
#[cfg(feature = "diesel-async")]
pub mod diesel_async;
pub mod portable;
#[cfg(feature = "relay")]
pub mod relay;
#[cfg(feature = "sqlx-mysql")]
pub mod sqlx_mysql;
#[cfg(feature = "sqlx-postgres")]
pub mod sqlx_postgres;
#[cfg(feature = "sqlx-sqlite")]
pub mod sqlx_sqlite;
#[cfg(feature = "tokio-postgres")]
pub mod tokio_postgres;

#[cfg(any(feature = "tokio-postgres", feature = "diesel"))]
mod calls;
#[cfg(feature = "relay")]
mod embedded;
#[cfg(any(feature = "tokio-postgres", feature = "diesel"))]
mod error;
mod identity;
#[cfg(feature = "consumer")]
mod inbox;
#[cfg(all(feature = "consumer", not(feature = "brokers")))]
mod no_broker;
#[cfg(any(
    feature = "sqlx-postgres",
    feature = "sqlx-mysql",
    feature = "sqlx-sqlite",
    feature = "tokio-postgres",
    feature = "diesel"
))]
mod recorded;
#[cfg(any(
    feature = "sqlx-postgres",
    feature = "tokio-postgres",
    feature = "diesel"
))]
mod schema;
#[cfg(any(feature = "consumer", feature = "relay"))]
mod signals;
#[cfg(any(feature = "tokio-postgres", feature = "diesel"))]
mod statements;
#[cfg(feature = "opentelemetry")]
mod trace;

pub use commitsend_lite::{
    Class, Connections, Database, Delivery, Dialect, Driver, DriverError, HandlerError, HandlerTx,
    Handlers, Outbox, OutboxError, PoolUsage, Reply, Row, TopicPartition, Transactional,
    UnknownTypeError, WithoutTransaction, blocking, migrate, migrate_at_least,
};
pub use identity::message_id;
pub use outbox_core::{
    Dedup, Erased, Headers, Inbox, InboxError, InvalidMessage, Message, Record, RetryPolicy,
    Source, SourceError, StoreError, Stretch, Subjects, Timer, When,
};
pub use uuid::Uuid;

#[cfg(any(feature = "sea-orm1", feature = "sea-orm2"))]
pub use commitsend_lite::SeaOrm;
#[cfg(any(feature = "tokio-postgres", feature = "diesel"))]
pub use error::Error;
#[cfg(feature = "consumer")]
pub use inbox::DatabaseInbox;
#[cfg(all(feature = "consumer", not(feature = "brokers")))]
pub use no_broker::{ConnectError, source};
#[cfg(feature = "brokers")]
pub use outbox_broker_adapters::{ConnectError, connect, source};
#[cfg(feature = "consumer")]
pub use outbox_consumer::{
    CORRELATION_ID, Consumer, ConsumerError, DeadPolicy, DeadRecord, Health, HealthState, REPLY_TO,
    Replies, UnknownTypePolicy, Waiting, record_id, reply,
};
#[cfg(feature = "consumer")]
pub use outbox_core::{Alert, AlertSink, Isolation, Rate};
#[cfg(feature = "redis")]
pub use outbox_redis::RedisInbox;
#[cfg(feature = "zookeeper")]
pub use outbox_zookeeper::ZookeeperInbox;
#[cfg(any(feature = "consumer", feature = "relay"))]
pub use signals::shutdown_signal;
#[cfg(any(feature = "consumer", feature = "relay"))]
pub use tokio_util::sync::CancellationToken;
#[cfg(feature = "opentelemetry")]
pub use trace::trace_context;

/// Runs your real handlers in a test, without a relay or a broker.
pub mod testing {
    pub use commitsend_lite::testing::*;
    #[cfg(feature = "consumer")]
    pub use outbox_consumer::testing::*;
}
