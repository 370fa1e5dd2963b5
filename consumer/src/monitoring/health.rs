//! The health check.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// What a consumer is doing. It displays as the contract's word, such as `database_unavailable`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HealthState {
    /// It has not fetched yet.
    Starting,
    /// It is subscribed, and the database works.
    Running,
    /// It is waiting for the database.
    DatabaseUnavailable,
    /// It is waiting for the broker.
    BrokerUnavailable,
    /// It has ended.
    Stopped,
}

impl fmt::Display for HealthState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::DatabaseUnavailable => "database_unavailable",
            Self::BrokerUnavailable => "broker_unavailable",
            Self::Stopped => "stopped",
        })
    }
}

/// The health check of one consumer, from [`Consumer::health`](crate::Consumer::health). It makes
/// no request. Clones see the same state.
#[derive(Clone, Debug, Default)]
pub struct Health(Arc<Flags>);

#[derive(Debug, Default)]
struct Flags {
    has_fetched: AtomicBool,
    database_is_down: AtomicBool,
    broker_is_down: AtomicBool,
    has_stopped: AtomicBool,
}

impl Health {
    /// Returns the current state.
    pub fn state(&self) -> HealthState {
        let is = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        if is(&self.0.has_stopped) {
            HealthState::Stopped
        } else if is(&self.0.database_is_down) {
            HealthState::DatabaseUnavailable
        } else if is(&self.0.broker_is_down) {
            HealthState::BrokerUnavailable
        } else if is(&self.0.has_fetched) {
            HealthState::Running
        } else {
            HealthState::Starting
        }
    }

    /// Returns whether the state is [`HealthState::Running`].
    pub fn is_healthy(&self) -> bool {
        self.state() == HealthState::Running
    }

    pub(crate) fn set_database(&self, is_up: bool) {
        self.0.database_is_down.store(!is_up, Ordering::Relaxed);
    }

    pub(crate) fn set_broker(&self, is_up: bool, has_fetched: bool) {
        self.0.broker_is_down.store(!is_up, Ordering::Relaxed);
        self.0.has_fetched.store(has_fetched, Ordering::Relaxed);
    }
}

/// Sets the state to stopped when it is dropped.
pub(crate) struct StopOnDrop(pub(crate) Health);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.0.has_stopped.store(true, Ordering::Relaxed);
    }
}
