//! Alerts on destinations that this relay is configured for, and that the store no longer has.

use std::collections::BTreeMap;
use std::time::Duration;

use outbox_core::{AlertKind, Board};

use crate::alerts::Alerts;
use crate::brokers::set::Brokers;

/// The cause of the alert.
pub(crate) const UNDECLARED: &str = "undeclared";

/// Each missing destination, with the time of the boot clock since which it is missing.
#[derive(Default)]
pub(crate) struct Undeclared(BTreeMap<String, Duration>);

impl Undeclared {
    /// Compares `brokers` with `board`. `grace` covers a board that was read before a reload.
    pub fn see(
        &mut self,
        (brokers, board): (&Brokers, &Board),
        (now, grace): (Duration, Duration),
        alerts: &Alerts,
    ) {
        let alerts = alerts.about(UNDECLARED);
        let mut missing: BTreeMap<_, _> = brokers.keys().map(|name| (name, now)).collect();
        for lease in &board.leases {
            missing.remove(&lease.destination);
        }
        for name in self.0.keys().filter(|name| !missing.contains_key(name)) {
            alerts.resolve(AlertKind::Stopped, Some(name), || {
                format!("the store and this relay agree on destination {name:?} again")
            });
        }
        let since = |(name, now): (&String, _)| (name.clone(), *self.0.get(name).unwrap_or(&now));
        self.0 = missing.into_iter().map(since).collect();
        for (name, _) in self.0.iter().filter(|(_, since)| now - **since >= grace) {
            alerts.fire(AlertKind::Stopped, Some(name), || {
                format!(
                    "destination {name:?} is in a relay's configuration but not in the store, so \
                     nothing is delivered to it. Hint: if it was removed or renamed on purpose, \
                     correct the configuration. Then reload or restart the relay"
                )
            });
        }
    }
}
