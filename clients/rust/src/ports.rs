//! The traits for a database driver, a message source, an inbox or an alert sink of your own, with
//! the types that they need. For a broker of your own, see `relay::Sink`.
//!
//! Mark an implementation of [`Source`], [`Inbox`] or [`AlertSink`] with `#[async_trait]`.

#[cfg(any(feature = "consumer", feature = "relay"))]
pub use async_trait::async_trait;
pub use commitsend_lite::{
    Connections, Database, Dialect, Driver, DriverError, PoolUsage, Reply, Row, Transactional,
};
pub use outbox_core::{
    Absence, Alert, AlertKind, AlertOrigin, AlertSink, AlertState, ConsumerReport, DeadLetter,
    Inbox, InboxError, Pending, Source, SourceError, Stretch, SubscriptionTerms, TopicPattern,
};
