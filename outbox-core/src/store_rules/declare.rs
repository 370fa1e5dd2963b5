//! Declaring destinations.

use chrono::{DateTime, TimeDelta};

use super::destination::{check_name, check_not_former};
use crate::delivery::{Destination, Start};
use crate::fleet::BrokerChange;
use crate::fleet::{Amendment, TERMS_KEY};
use crate::message::{Seq, StoreError, TopicPattern, limits};

/// Validates a destination before it is declared.
///
/// An empty list of patterns is valid: the destination delivers its backlog and covers no new
/// messages.
///
/// # Errors
/// [`StoreError::Refused`] if the name is invalid or there are too many patterns.
pub fn check_destination(destination: &Destination) -> Result<(), StoreError> {
    let name = &destination.name;
    check_name(name)?;
    let (count, limit) = (destination.patterns.len(), limits::PATTERNS_MAX);
    if count > limit {
        return Err(StoreError::Refused {
            problem: format!(
                "destination {name:?} has {count} topic patterns, the limit is {limit}"
            ),
            cure: "use fewer patterns: `*` matches any sequence of characters, and `*` alone \
                 matches all topics"
                .to_owned(),
        });
    }
    Ok(())
}

/// What a store writes to declare one destination.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Declaration {
    /// The configuration to store.
    pub config: Destination,
    /// Whether the destination is paused afterwards.
    pub paused: bool,
    /// Patterns whose open routes end at the last seq.
    pub close: Vec<String>,
    /// Patterns that get a new route, each once, in the declared order.
    pub open: Vec<TopicPattern>,
}

impl Declaration {
    /// Plans a new destination. `renamed_to` is the destination that formerly had this name.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if there is one. A relay with an outdated configuration would
    /// otherwise send every message again.
    pub fn create(declared: &Destination, renamed_to: Option<&str>) -> Result<Self, StoreError> {
        check_not_former(&declared.name, renamed_to)?;
        Ok(Self {
            config: Destination {
                start: storable(declared.start),
                ..declared.clone()
            },
            paused: declared.paused,
            close: Vec::new(),
            open: unrouted(declared, &[]),
        })
    }

    /// Plans the update of an existing destination. Returns `None` if nothing changes.
    ///
    /// `stored` is its last declaration, `paused` its current state, and `routed` the patterns of
    /// its open routes. A different `start` or order of patterns is not a change. An operator's
    /// pause or resume lasts until the declared `paused` changes.
    pub fn update(
        declared: &Destination,
        stored: &Destination,
        paused: bool,
        routed: &[String],
    ) -> Option<Self> {
        let is_declared = |old: &&String| declared.patterns.iter().any(|p| p.as_str() == *old);
        let close: Vec<String> = routed.iter().filter(|p| !is_declared(p)).cloned().collect();
        let open = unrouted(declared, routed);
        if close.is_empty() && open.is_empty() && declared.changes(stored).is_empty() {
            return None;
        }
        Some(Self {
            config: Destination {
                start: stored.start,
                ..declared.clone()
            },
            paused: match declared.paused == stored.paused {
                true => paused,
                false => declared.paused,
            },
            close,
            open,
        })
    }

    /// Plans to write `stored` again, for an amendment of its terms alone.
    #[doc(hidden)]
    pub fn keep(stored: &Destination, paused: bool) -> Self {
        Self {
            config: stored.clone(),
            paused,
            close: Vec::new(),
            open: Vec::new(),
        }
    }

    /// Returns the JSON that replaces `stored`. The destination is at `cursor`, and the routes that
    /// it opens begin after `last_seq`.
    ///
    /// # Errors
    /// If `stored` is no declaration.
    #[doc(hidden)]
    pub fn json(
        &self,
        stored: Option<&str>,
        amendment: Option<&Amendment>,
        (cursor, last_seq): (Seq, Seq),
    ) -> serde_json::Result<serde_json::Value> {
        let mut json = match stored {
            Some(stored) => BrokerChange::declaration(stored, &self.config, cursor)?,
            None => serde_json::to_value(&self.config)?,
        };
        if let Some(amendment) = amendment {
            json[TERMS_KEY] = serde_json::to_value(amendment.terms_at(cursor, last_seq))?;
        }
        Ok(json)
    }
}

/// Clamps a start time to the years 1970 to 9999, which every store can keep. No message is created
/// outside them, so the start position is the same.
fn storable(start: Start) -> Start {
    const LAST_SECOND: TimeDelta = TimeDelta::seconds(253_402_300_799);
    let first = DateTime::UNIX_EPOCH;
    match start {
        Start::At(time) => Start::At(time.clamp(first, first + LAST_SECOND)),
        other => other,
    }
}

/// Returns the declared patterns that have no open route, each once.
fn unrouted(declared: &Destination, routed: &[String]) -> Vec<TopicPattern> {
    let mut open = Vec::new();
    for pattern in &declared.patterns {
        if !open.contains(pattern) && !routed.iter().any(|old| old == pattern.as_str()) {
            open.push(pattern.clone());
        }
    }
    open
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::{OnDead, Order, RetryPolicy};

    fn destination(patterns: &[&str]) -> Destination {
        Destination {
            name: "shop".to_owned(),
            patterns: patterns.iter().map(|p| p.parse().expect("valid")).collect(),
            broker: "log:./log".to_owned(),
            order: Order::Key,
            on_dead: OnDead::BlockKey,
            retry: RetryPolicy::default(),
            start: Start::Beginning,
            paused: false,
        }
    }

    fn update(declared: &Destination, stored: &Destination, paused: bool) -> Option<Declaration> {
        let routed: Vec<_> = stored.patterns.iter().map(ToString::to_string).collect();
        Declaration::update(declared, stored, paused, &routed)
    }

    #[test]
    fn destination_has_at_most_64_patterns() {
        assert!(check_destination(&destination(&[])).is_ok());
        assert!(check_destination(&destination(&["a"; 64])).is_ok());
        let error = check_destination(&destination(&["a"; 65])).expect_err("too many");
        assert!(error.to_string().contains("65 topic patterns"), "{error}");
    }

    #[test]
    fn new_destination_opens_each_pattern_once() {
        let plan = Declaration::create(&destination(&["b", "a", "b"]), None).expect("valid");
        assert_eq!(plan.open, destination(&["b", "a"]).patterns);
    }

    #[test]
    fn new_destination_cannot_take_a_former_name() {
        let error = Declaration::create(&destination(&["a"]), Some("store")).expect_err("former");
        assert!(error.to_string().contains("renamed to \"store\""));
    }

    #[test]
    fn start_and_pattern_order_are_not_changes() {
        let mut declared = destination(&["b", "a"]);
        declared.start = Start::End;
        assert_eq!(update(&declared, &destination(&["a", "b"]), true), None);
    }

    #[test]
    fn update_changes_only_differing_routes_and_keeps_the_start() {
        let mut declared = destination(&["b", "c"]);
        declared.start = Start::End;
        let plan = update(&declared, &destination(&["a", "b"]), false).expect("changed");
        assert_eq!(plan.close, ["a"]);
        assert_eq!(plan.open, destination(&["c"]).patterns);
        assert_eq!(plan.config, destination(&["b", "c"]));
    }

    #[test]
    fn operator_pause_lasts_until_the_declared_value_changes() {
        let (stored, mut declared) = (destination(&["a"]), destination(&["b"]));
        assert!(update(&declared, &stored, true).expect("changed").paused);
        declared.paused = true;
        assert!(update(&declared, &stored, false).expect("changed").paused);
        assert!(!update(&stored, &declared, true).expect("changed").paused);
    }
}
