//! One change of a declaration.

use chrono::{DateTime, Utc};

use super::{Declared, Former, Retention, Settings, Skipped, Terms};
use crate::delivery::Destination;
use crate::message::{Seq, TopicPattern};

/// What [`Fleet::amend`](super::Fleet::amend) writes for one destination.
#[derive(Clone, Debug, PartialEq)]
pub struct Amendment {
    /// The declaration that it was planned for; `None` for a new destination.
    pub before: Option<Declared>,
    /// The destination afterwards.
    pub destination: Destination,
    /// Its terms afterwards. [`Amendment::terms_at`] adds what depends on the store's seqs.
    pub terms: Terms,
    /// Patterns whose skipped messages are to be sent, each from a seq on.
    pub catch_up: Vec<(TopicPattern, Seq)>,
    /// When it was planned, by the store's clock.
    pub at: DateTime<Utc>,
}

impl Amendment {
    /// Returns an amendment that changes nothing yet.
    pub fn of(declared: &Declared, at: DateTime<Utc>) -> Self {
        Self {
            before: Some(declared.clone()),
            destination: declared.destination.clone(),
            terms: declared.terms.clone().unwrap_or_default(),
            catch_up: Vec::new(),
            at,
        }
    }

    /// Declares a relay's settings, in place of `declared` if there is one.
    pub fn replacing(
        declared: Option<&Declared>,
        settings: &Settings,
        retention: Option<Retention>,
        at: DateTime<Utc>,
    ) -> Self {
        let mut terms = declared.and_then(|d| d.terms.clone()).unwrap_or_default();
        if terms.has_address(&settings.shape.address) {
            terms.shape.parts.clone_from(&settings.shape.parts);
        } else {
            (terms.shape, terms.aliases) = (settings.shape.clone(), Vec::new());
        }
        terms.retention = retention.or(terms.retention);
        Self {
            before: declared.cloned(),
            destination: settings.destination.clone(),
            terms,
            catch_up: Vec::new(),
            at,
        }
    }

    /// Returns whether the store's declaration is still the one that this was planned for.
    pub fn applies_to(&self, stored: Option<&str>) -> bool {
        let stored = stored.and_then(|json| Declared::parse(json, 0, (0, false)).ok());
        let content = |d: &Declared| (d.destination.clone(), d.terms.clone());
        stored.as_ref().map(content) == self.before.as_ref().map(content)
    }

    /// Returns the patterns that it adds to an existing destination.
    pub fn added(&self) -> impl Iterator<Item = &TopicPattern> {
        let is_new = |pattern: &&TopicPattern| {
            (self.before.as_ref()).is_some_and(|d| !d.destination.patterns.contains(pattern))
        };
        self.destination.patterns.iter().filter(is_new)
    }

    /// Returns whether it changes more than the terms.
    pub fn changes_the_destination(&self) -> bool {
        let before = self.before.as_ref();
        before.is_none_or(|d| !self.destination.changes(&d.destination).is_empty())
    }

    /// Returns the terms to store, if the destination is at `cursor` and added topics begin after
    /// `last_seq`.
    pub fn terms_at(&self, cursor: Seq, last_seq: Seq) -> Terms {
        Terms {
            skipped: self.skipped(last_seq),
            former: self.left_broker(cursor).or(self.terms.former.clone()),
            ..self.terms.clone()
        }
    }

    fn skipped(&self, through: Seq) -> Vec<Skipped> {
        let added = self.added().filter(|_| through > 0).map(|pattern| Skipped {
            pattern: pattern.clone(),
            through,
            count: None,
            is_final: false,
        });
        let is_open = |one: &Skipped| {
            self.destination.patterns.contains(&one.pattern)
                && self.catch_up.iter().all(|(sent, _)| *sent != one.pattern)
        };
        let all = self.terms.skipped.iter().cloned().chain(added);
        all.filter(is_open).collect()
    }

    fn left_broker(&self, cursor: Seq) -> Option<Former> {
        let before = self.before.as_ref()?;
        let (old, new) = (before.terms.as_ref()?, &self.terms.shape);
        let earlier = old.former.as_ref();
        (!new.has_target_of(&old.shape)).then(|| Former {
            broker: before.destination.broker.clone(),
            shape: old.shape.clone(),
            after: earlier.map_or(0, |earlier| earlier.through),
            through: cursor,
            at: self.at,
            is_rollback: earlier.is_some_and(|earlier| new.has_target_of(&earlier.shape)),
        })
    }
}
