//! A store's declarations and its live relays, at one moment.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::{Declared, RelayConfig, Retention};

/// What [`Fleet::roster`](super::Fleet::roster) reads.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Roster {
    /// By the store's clock, as are all times here.
    pub now: DateTime<Utc>,
    /// Every destination.
    pub destinations: Vec<Declared>,
    /// The relays whose last heartbeat or visit is still valid.
    pub relays: Vec<Peer>,
    /// The names of destinations that were removed or renamed.
    pub removed: Vec<String>,
    /// The retention that the store itself enforces, if it has one.
    pub retention: Option<Duration>,
}

/// A live relay.
#[derive(Clone, Debug, PartialEq)]
pub struct Peer {
    /// Its name.
    pub name: String,
    /// `None` for a relay of 1.2.0 or earlier.
    pub config: Option<RelayConfig>,
    /// Its last heartbeat; `None` if it only visits the store.
    pub beat_at: Option<DateTime<Utc>>,
}

impl Roster {
    /// Adds a relay's heartbeat or visit. One that is awake in one of many stores has both.
    pub fn add(&mut self, name: String, config: Option<&str>, beat_at: Option<DateTime<Utc>>) {
        let config = config.and_then(RelayConfig::decode);
        match self.relays.iter_mut().find(|peer| peer.name == name) {
            Some(peer) => {
                peer.beat_at = peer.beat_at.or(beat_at);
                peer.config = peer.config.take().or(config);
            }
            None => self.relays.push(Peer {
                name,
                config,
                beat_at,
            }),
        }
    }

    /// Returns the destination of that name.
    pub fn declared(&self, name: &str) -> Option<&Declared> {
        let mut all = self.destinations.iter();
        all.find(|declared| declared.destination.name == name)
    }

    /// Returns the relay of that name.
    pub fn relay(&self, name: &str) -> Option<&Peer> {
        self.relays.iter().find(|peer| peer.name == name)
    }

    /// Returns the relays besides the process of `own`.
    pub fn others(&self, own: &RelayConfig) -> impl Iterator<Item = &Peer> + Clone {
        let process = Some(own.process);
        let all = self.relays.iter();
        all.filter(move |peer| peer.config.as_ref().map(|config| config.process) != process)
    }

    /// Returns the retention that a relay with `own` may apply: the longest of any declaration and
    /// any live relay. Returns `None` if it must delete nothing, because a relay does not say.
    pub fn retention_for(&self, own: Retention) -> Option<Retention> {
        let declared = self.destinations.iter().filter_map(Declared::retention);
        let longest = declared.fold(own, Retention::longest);
        self.relays.iter().try_fold(longest, |longest, peer| {
            let theirs = match &peer.config {
                Some(config) => config.retention.unwrap_or(own),
                None => Retention {
                    time: self.retention?,
                    ..own
                },
            };
            Some(longest.longest(theirs))
        })
    }
}

impl Peer {
    /// Returns whether it has a broker for `destination`, or may have one.
    pub fn has(&self, destination: &str) -> bool {
        (self.config.as_ref()).is_none_or(|config| config.has(destination))
    }
}
