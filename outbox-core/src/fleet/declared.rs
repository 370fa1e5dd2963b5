//! A destination as the store has it, and how a relay's settings compare with it.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::shape::difference;
use super::{RelayConfig, Retention, Settings, Shape};
use crate::delivery::Destination;
use crate::message::{Seq, TopicPattern};

/// The key of the [`Terms`] in a stored declaration. Releases up to 1.2.0 ignore it, and drop it
/// when they change the declaration.
pub(crate) const TERMS_KEY: &str = "terms";

/// How many seqs before an added topic are searched for its messages. Topics have no index, and
/// this many rows take seconds.
const SEARCHED_SEQS: Seq = 2_000_000;

/// One destination of a store.
#[derive(Clone, Debug, PartialEq)]
pub struct Declared {
    /// The part that every release knows.
    pub destination: Destination,
    /// `None` if an earlier release or [`Admin::declare`](crate::Admin::declare) wrote it.
    pub terms: Option<Terms>,
    /// Its [control version](crate::LeaseRow::control_version).
    pub version: i64,
    /// A relay has claimed its lease before.
    pub was_led: bool,
    /// A relay holds its lease, alive or not.
    pub has_owner: bool,
}

/// What a declaration holds besides the [`Destination`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    /// What a relay must match to lead it.
    pub shape: Shape,
    /// Further addresses of the same broker.
    pub aliases: Vec<String>,
    /// Set if it was in use before it had terms. Until then, a starting relay may add an alias.
    pub upgrade_until: Option<DateTime<Utc>>,
    /// The history that its relays keep. `None` until one has said so.
    pub retention: Option<Retention>,
    /// Topics that were added after some of their messages may have been enqueued.
    pub skipped: Vec<Skipped>,
    /// Where it delivered before.
    pub former: Option<Former>,
}

/// The messages of a topic from before a destination covered it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// The pattern that was added.
    pub pattern: TopicPattern,
    /// The last seq at that time.
    pub through: Seq,
    /// Their number; `None` until a relay has counted them. Open transactions may still add some.
    pub count: Option<u64>,
    /// Those transactions have ended.
    pub is_final: bool,
}

impl Skipped {
    /// Returns where the search for messages before `through` begins.
    pub fn search_from(through: Seq) -> Seq {
        (through - SEARCHED_SEQS).max(0) + 1
    }
}

/// A broker that a destination has left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// Its URL, without secrets.
    pub broker: String,
    /// Its shape.
    pub shape: Shape,
    /// It got the messages above this seq,
    pub after: Seq,
    /// up to this one.
    pub through: Seq,
    /// When the destination left it.
    pub at: DateTime<Utc>,
    /// The destination returned to the broker before this one.
    pub is_rollback: bool,
}

impl Declared {
    /// Reads a stored declaration. `lease` is its lease's epoch, and whether it has an owner.
    ///
    /// # Errors
    /// If it is no declaration. Terms that cannot be read count as missing.
    pub fn parse(json: &str, version: i64, lease: (i64, bool)) -> serde_json::Result<Self> {
        let json: Value = serde_json::from_str(json)?;
        Ok(Self {
            destination: Destination::deserialize(&json)?,
            terms: (json.get(TERMS_KEY)).and_then(|terms| Terms::deserialize(terms).ok()),
            version,
            was_led: lease.0 > 0,
            has_owner: lease.1,
        })
    }

    /// Returns why a relay with `settings` must not lead this destination. Without terms, only the
    /// URLs can be compared.
    pub fn mismatches(&self, settings: &Settings) -> Vec<String> {
        match &self.terms {
            Some(terms) => settings.shape.differences(&terms.shape, &terms.aliases),
            None => Shape::of(&settings.destination.broker)
                .differences(&Shape::of(&self.destination.broker), &[]),
        }
    }

    /// Returns whether a relay may lead this destination. One of unknown configuration does.
    pub fn admits(&self, config: Option<&RelayConfig>) -> bool {
        let name = &self.destination.name;
        config.is_none_or(|config| match config.destinations.get(name) {
            Some(settings) => self.mismatches(settings).is_empty(),
            None => config.unchecked.contains(name),
        })
    }

    /// Describes all that a relay with `settings` and `retention` would change.
    pub fn differences(&self, settings: &Settings, retention: Option<Retention>) -> Vec<String> {
        let (own, stored) = (&settings.destination, &self.destination);
        let same_broker = Destination {
            broker: stored.broker.clone(),
            ..own.clone()
        };
        let mut all = self.mismatches(settings);
        all.extend(same_broker.changes(stored));
        if let Some((own, stored)) = retention.zip(self.retention()).filter(|(a, b)| a != b) {
            all.push(difference(
                "retention",
                &own.to_string(),
                &stored.to_string(),
            ));
        }
        all
    }

    /// Returns whether the relay `peer` works with a setting that `settings` and `retention` would
    /// replace. Of an unknown relay that must be assumed.
    pub fn is_relied_on(
        &self,
        peer: Option<&RelayConfig>,
        settings: &Settings,
        retention: Option<Retention>,
    ) -> bool {
        if !self.admits(peer) {
            return false;
        }
        let (own, stored) = (&settings.destination, &self.destination);
        let Some((peer, theirs)) = peer.and_then(|p| Some((p, p.destinations.get(&own.name)?)))
        else {
            return true;
        };
        let theirs = &theirs.destination;
        fn replaces<T: PartialEq>(own: T, stored: T, theirs: T) -> bool {
            own != stored && theirs == stored
        }
        let is_lost = |p| !own.patterns.contains(p) && theirs.patterns.contains(p);
        !self.mismatches(settings).is_empty()
            || stored.patterns.iter().any(is_lost)
            || replaces(own.order, stored.order, theirs.order)
            || replaces(own.on_dead, stored.on_dead, theirs.on_dead)
            || replaces(&own.retry, &stored.retry, &theirs.retry)
            || replaces(own.paused, stored.paused, theirs.paused)
            || retention.is_some() && replaces(retention, self.retention(), peer.retention)
    }

    /// Returns whether some topic is in both. If none is, `settings` are another service's.
    pub fn shares_a_topic(&self, settings: &Settings) -> bool {
        let (own, stored) = (&settings.destination.patterns, &self.destination.patterns);
        let overlap =
            |a: &TopicPattern, b: &TopicPattern| a.matches(b.as_str()) || b.matches(a.as_str());
        own.is_empty()
            || stored.is_empty()
            || own.iter().any(|a| stored.iter().any(|b| overlap(a, b)))
    }

    /// Returns the store's name that its records carry.
    pub fn store(&self) -> Option<&str> {
        self.terms.as_ref()?.shape.store()
    }

    /// Returns the topics that it may have skipped.
    pub fn skipped(&self) -> &[Skipped] {
        self.terms.as_ref().map_or(&[], |terms| &terms.skipped)
    }

    pub(super) fn retention(&self) -> Option<Retention> {
        self.terms.as_ref()?.retention
    }
}

impl Terms {
    /// Returns whether `shape` is the declared one at another address.
    pub fn differs_only_in_address(&self, shape: &Shape) -> bool {
        shape.parts == self.shape.parts && !self.has_address(&shape.address)
    }

    pub(super) fn has_address(&self, address: &String) -> bool {
        self.shape.address == *address || self.aliases.contains(address)
    }
}
