//! A relay's metrics and health.
//!
//! - `telemetry`, `gauges`: its metrics; `health`: its liveness and readiness; `http` serves them.
//! - `situation`: whether a store has anything left to do.
//! - `watchdog`: tasks that block a thread.

pub(crate) mod gauges;
pub(crate) mod health;
pub(crate) mod http;
pub(crate) mod situation;
pub(crate) mod telemetry;
pub(crate) mod text;
pub(crate) mod watchdog;
