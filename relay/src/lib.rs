//! Sends what is pending: one clear loop for each destination.
//!
//! A tour, in reading order:
//!
//! - [`Relay`] is one `process`, with its listeners, alerts and `budget`, and one `store_relay`.
//! - [`MultiStoreRelay`] is one `process` and many `stores`, each with a `store_relay` while it is
//!   awake. `situation` says when it has nothing to do, which also ends a run `once`.
//! - A store's `supervisor` beats, watches the other relays, and leads its share of the
//!   destinations (`beat`, `board`, `balance`, `lead`, `lease`). They share `pace` and `commons`.
//! - `delivery` is the state machine of one destination, and its driver.
//! - [`Triage`] applies its rule for blame to a broker without a store.
//! - `alerts` tells operators; [`LogSink`], [`WebhookSink`] and [`CommandSink`] are where to.
//! - `http` serves `/livez`, `/readyz` and `/metrics`; [`METRICS`] lists what is exported.
//! - [`Watchdog`] says when a task blocks a thread of the runtime, here or in any other daemon.
//! - `report` leaves in the store how this relay does; `survey` asks it what waits.
//! - [`BrokerSet`] replaces the brokers of a running relay.
//! - [`Paced`] is a broker that is given no more than so many messages a second.
//! - [`Checks`] are run from time to time, and those that fail raise alerts.
//! - [`Reconciling`] has ledgers compared on a schedule.
//! - `prepared` takes messages of services whose data is elsewhere, and asks what became of them.
//! - `timers` has the store enqueue the timers that are due.
//! - `maintenance` keeps the store's house; [`Schedule`] is a cron expression as usually written.
//!
//! The relay knows neither which store nor which broker it drives: both are ports of
//! `outbox-core`. What it promises, and what tests hold it to, is in `docs/internals/delivery.md`.

mod alerts;
mod balance;
mod beat;
mod bell;
mod board;
mod broker_set;
mod budget;
mod checks;
mod clock;
mod commons;
mod consumers;
mod delivery;
mod error;
mod gauges;
mod health;
mod http;
mod lead;
mod lease;
pub mod limits;
mod maintenance;
mod once;
mod options;
mod pace;
mod paced;
mod prepared;
mod process;
mod quiet;
mod reconciling;
mod relay;
mod report;
mod scope;
mod services;
mod shared_broker;
mod signal;
mod situation;
mod store_relay;
mod stores;
mod supervisor;
mod survey;
mod telemetry;
mod timers;
mod triage;
mod undeclared;
mod watchdog;

pub use alerts::{
    CommandSink, InvalidWebhook, LogSink, WebhookFormat, WebhookSink, ensure_crypto_provider,
};
pub use bell::Bell;
pub use broker_set::BrokerSet;
pub use checks::{CheckResult, Checks};
pub use clock::BootClock;
pub use consumers::{Consumers, Watching};
pub use error::{HttpError, RelayError};
pub use http::{HttpServer, Monitored, install_recorder};
pub use once::Drained;
pub use options::{AlertOptions, Backoff, HttpOptions, MaintenanceOptions, RelayOptions};
pub use outbox_core::{InvalidSchedule, Schedule, Zone};
pub use paced::Paced;
pub use prepared::{InvalidPreparedClient, PreparedClient, PreparedOptions};
pub use reconciling::{Reconciler, Reconciling};
pub use relay::Relay;
pub use shared_broker::*;
pub use stores::{MultiStoreOptions, MultiStoreRelay, OpenedStore, StoreSet, StoreSource};
pub use telemetry::{METRICS, Metric};
pub use triage::Triage;
pub use watchdog::Watchdog;
