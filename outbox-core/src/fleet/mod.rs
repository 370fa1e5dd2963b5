//! How relays with different configurations share one store.
//!
//! During a deploy, old and new relays run side by side. The store therefore holds all that decides
//! where a destination's messages go ([`Declared`]), and each relay publishes its own configuration
//! beside its heartbeat ([`RelayConfig`]). Every rule is a pure function of the two, which a relay
//! reads as one [`Roster`]. `relay/deploys.md` explains the rules.
//!
//! - `shape`: the part of a destination's settings that a relay must match to lead it.
//! - `declared`, `config`, `roster`: what the store knows.
//! - `proposals`: when a relay changes a declaration. `amendment`: what it then writes.
//! - `findings`: what operators are shown.
//!
//! This module is internal. It can change in any release.

mod amendment;
mod broker_change;
mod config;
mod declared;
mod findings;
mod proposals;
mod roster;
mod shape;
#[cfg(test)]
mod tests;

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};

pub use amendment::Amendment;
pub use broker_change::BrokerChange;
pub(crate) use broker_change::family;
pub use config::{Proposal, RelayConfig, Retention, Settings};
pub use declared::{Declared, Former, Skipped, Terms};
pub use findings::findings;
pub use proposals::Proposals;
pub use roster::{Peer, Roster};
pub use shape::Shape;

pub(crate) use declared::TERMS_KEY;

use crate::message::{Seq, StoreError, TopicPattern};

/// The port to the declarations of a store, and to the configurations of its relays.
#[async_trait]
pub trait Fleet: Send + Sync {
    /// Reads the declarations and the live relays.
    async fn roster(&self) -> Result<Roster, StoreError>;

    /// Like [`Fleet::roster`], for a running relay. It may use the heartbeats' connection, so that a
    /// relay that stands by needs no other.
    async fn relays_roster(&self) -> Result<Roster, StoreError> {
        self.roster().await
    }

    /// Takes the name `instance` for the process of `config`, and publishes `config`. If another
    /// process has sent a heartbeat under that name within `silence`, it changes nothing, and
    /// returns how long ago that was.
    async fn join(
        &self,
        instance: &str,
        config: &RelayConfig,
        silence: Duration,
    ) -> Result<Option<Duration>, StoreError>;

    /// Publishes `config` beside the last visit of `instance`, and beside its heartbeat unless
    /// another process has taken that name.
    async fn announce(&self, instance: &str, config: &RelayConfig) -> Result<(), StoreError>;

    /// Applies the amendments in one transaction, and returns how many skipped messages that
    /// queued. Returns `None`, and changes nothing, if one of them is
    /// [outdated](Amendment::applies_to).
    async fn amend(&self, amendments: &[Amendment]) -> Result<Option<u64>, StoreError>;

    /// Returns the seq up to which `destination` has passed every message that will ever commit.
    async fn passed(&self, destination: &str) -> Result<Seq, StoreError>;

    /// Finds the messages from seq `from` on that match `pattern`, and that no route of
    /// `destination` covers.
    async fn uncovered(
        &self,
        destination: &str,
        pattern: &TopicPattern,
        from: Seq,
    ) -> Result<Option<Uncovered>, StoreError>;
}

/// The result of [`Fleet::uncovered`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uncovered {
    /// Their number.
    pub count: u64,
    /// The lowest seq.
    pub first: Seq,
    /// The earliest creation time.
    pub since: DateTime<Utc>,
}
