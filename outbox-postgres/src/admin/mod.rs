//! The operator's side of the store, with one module for each task.
//!
//! - Reports: [`status`], [`census`] (waiting messages), [`messages`], [`inspect`] (the dashboard's
//!   searches), [`ledger`] (reconciliation), [`audit`], [`open_alerts`], [`disk`] and [`doctor`].
//! - Destinations: [`declare`], [`operate`] (pause, remove, rename) and [`logs`].
//! - Messages: [`request`] (resend, discard), [`edit`], [`import`], [`erase`], [`timers`] and
//!   [`dedup`].
//! - The whole store: [`adopt`], [`maintain`] (partitions and retention) and [`protect`].
//!
//! Calls run in transactions of their own and keep no prepared statement, so they all work behind a
//! transaction-mode pooler.

pub(crate) mod adopt;
pub(crate) mod audit;
mod census;
pub(crate) mod declare;
mod dedup;
pub(crate) mod disk;
pub(crate) mod doctor;
pub(crate) mod edit;
mod erase;
mod fleet;
pub(crate) mod import;
mod inspect;
pub(crate) mod landmarks;
pub(crate) mod ledger;
pub(crate) mod logs;
pub(crate) mod maintain;
pub(crate) mod messages;
mod open_alerts;
mod operate;
pub(crate) mod protect;
pub(crate) mod request;
pub(crate) mod status;
mod timers;
