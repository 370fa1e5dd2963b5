//! The brokers of a relay, which can be replaced while it runs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use outbox_core::Broker;
use tokio::sync::watch;

/// Brokers by destination name.
pub(crate) type Brokers = BTreeMap<String, Arc<dyn Broker>>;

/// A handle to the brokers of a [`crate::Relay`]. Clones refer to the same relay.
#[derive(Clone)]
pub struct BrokerSet(Arc<watch::Sender<Brokers>>);

impl BrokerSet {
    pub(crate) fn new(brokers: Brokers) -> Self {
        Self(Arc::new(watch::Sender::new(brokers)))
    }

    /// Returns the current brokers by destination name.
    pub fn current(&self) -> BTreeMap<String, Arc<dyn Broker>> {
        self.0.borrow().clone()
    }

    /// Replaces all brokers. [Declare](crate::declare) new destinations in the store first.
    ///
    /// - A destination with the same `Arc` as before is not interrupted.
    /// - A destination with another broker finishes its in-flight batch, then continues with the
    ///   new broker under the same lease and epoch. Another log directory takes a new lease. If the
    ///   store [rejects](outbox_core::Admin::note_log) it, the relay alerts, and a
    ///   [strict](crate::StoreOptions::is_strict) one stops the destination.
    /// - A destination that is missing from `brokers` finishes its in-flight batch and releases
    ///   its lease.
    /// - A new destination is claimed after the next heartbeat.
    pub fn replace(&self, brokers: BTreeMap<String, Arc<dyn Broker>>) {
        self.0.send_replace(brokers);
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Brokers> {
        self.0.subscribe()
    }
}

impl fmt::Debug for BrokerSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.borrow().keys()).finish()
    }
}
