//! A relay that runs in your process.

pub use outbox_core::{
    Admin, Broker, Destination, InboxAdmin, OnDead, Order, Start, Store, TopicPattern,
};
pub use outbox_relay::{
    AlertOptions, Backoff, CheckResult, Checks, CommandSink, Configured, Drained, HoldLimit,
    HttpOptions, MaintenanceOptions, MultiStoreOptions, MultiStoreRelay, OpenedStore, Relay,
    RelayError, RelayOptions, SharedBroker, StoreOptions, StoreSet, StoreSource, Watchdog,
    WebhookFormat, WebhookSink,
};

pub use crate::embedded::{EmbedError, Embedded};
