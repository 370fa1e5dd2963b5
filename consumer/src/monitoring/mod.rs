//! What operators see: the health check and alerts.

pub(crate) mod activity;
pub(crate) mod health;
pub(crate) mod notices;
pub(crate) mod throttle;
pub(crate) mod unavailable;
