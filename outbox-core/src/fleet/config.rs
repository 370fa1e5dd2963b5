//! A relay's configuration, as it publishes it in a store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Shape;
use super::shape::digest;
use crate::delivery::Destination;

/// What one relay would do in one store. It holds no secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RelayConfig {
    /// Tells processes apart, whatever their names are.
    pub process: Uuid,
    /// The destinations that it declares, by name.
    pub destinations: BTreeMap<String, Settings>,
    /// Destinations that its caller has declared. It leads them whatever their declaration is.
    pub unchecked: BTreeSet<String>,
    /// `None` if it runs no maintenance.
    pub retention: Option<Retention>,
    /// For a relay with many stores: those in which it meets the others.
    pub anchors: Vec<String>,
    /// For a relay with many stores: one of its brokers is failing.
    pub is_failing: bool,
}

/// One destination in a relay's configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// What the relay would declare.
    pub destination: Destination,
    /// Where it would send.
    pub shape: Shape,
    /// A topic that it adds reaches back to its first message, if that is recent.
    pub catches_up: bool,
    /// Set while it wants a change that has not applied.
    pub proposal: Option<Proposal>,
}

/// A change that a relay has asked for at its start or reload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// It can still apply by itself.
    pub is_open: bool,
    /// Why it does not, unless it only waits for other relays to stop.
    pub obstacle: Option<String>,
}

/// How much history a relay keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// How long delivered messages stay.
    pub time: Duration,
    /// The size above which that time is shortened.
    pub max_bytes: Option<u64>,
}

impl Retention {
    /// Returns a retention that deletes nothing that either keeps.
    #[must_use]
    pub fn longest(self, other: Self) -> Self {
        Self {
            time: self.time.max(other.time),
            max_bytes: self.max_bytes.zip(other.max_bytes).map(|(a, b)| a.max(b)),
        }
    }
}

impl std::fmt::Display for Retention {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let seconds = self.time.as_secs();
        let units = [(86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
        let fits = |(size, _): &(u64, _)| seconds > 0 && seconds.is_multiple_of(*size);
        let (size, unit) = units.into_iter().find(fits).unwrap_or((1, "s"));
        write!(f, "{}{unit}", seconds / size)?;
        match self.max_bytes {
            Some(bytes) => write!(f, " within {bytes} bytes"),
            None => Ok(()),
        }
    }
}

impl RelayConfig {
    /// Returns whether the relay has a broker for `destination`.
    pub fn has(&self, destination: &str) -> bool {
        self.destinations.contains_key(destination) || self.unchecked.contains(destination)
    }

    /// Makes this the relay's configuration for another of its stores.
    pub fn set_store(&mut self, name: &str) {
        for settings in self.destinations.values_mut() {
            settings.shape.set_store(name);
        }
    }

    /// Names the relays that can do each other's work in every store. Only those divide many stores
    /// among themselves. Otherwise the stores of a relay that stands by would have no leader, and a
    /// new topic would be added only to some.
    pub fn group(&self) -> String {
        let mut all = self.clone();
        all.set_store("");
        let topics = |settings: &Settings| -> BTreeSet<String> {
            let patterns = settings.destination.patterns.iter();
            patterns.map(ToString::to_string).collect()
        };
        let shapes: Vec<_> = all
            .destinations
            .iter()
            .map(|(n, s)| (n, &s.shape, topics(s)))
            .collect();
        digest(&serde_json::json!([shapes, self.unchecked, self.is_failing]).to_string())
    }

    /// Returns it as JSON in ASCII. The text begins with [`RelayConfig::prefix`].
    pub fn encode(&self) -> String {
        crate::health::in_ascii(&serde_json::to_string(self).unwrap_or_default())
    }

    /// Returns the start of every configuration that this process encodes, so that a store can
    /// compare processes without parsing JSON.
    pub fn prefix(&self) -> String {
        format!("{{\"process\":\"{}\"", self.process)
    }

    /// Reverses [`RelayConfig::encode`]. A text that cannot be read counts as an unknown relay's.
    pub fn decode(json: &str) -> Option<Self> {
        serde_json::from_str(json).ok()
    }
}
