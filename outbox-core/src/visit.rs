//! The port to a store that is idle, for a relay that serves many stores.

use std::time::Duration;

use async_trait::async_trait;

use crate::delivery::Destination;
use crate::message::{StoreError, limits};

/// Checks a store for work, without keeping a connection to it.
#[async_trait]
pub trait Visitable: Send + Sync {
    /// Opens one connection, records the visit, reads the store's state, and closes the connection.
    ///
    /// The record replaces the previous one of `instance`, and is valid for `valid_for`. Zero
    /// withdraws it. A visit changes nothing else, and takes no lock that a writer needs. A relay
    /// makes about 40 visits a second, so the cost must not grow with the number of messages.
    ///
    /// # Errors
    /// [`StoreError::Outage`] if the server is unavailable, [`StoreError::Schema`] if the schema
    /// is missing, older or newer, and [`StoreError::Refused`] if the server rejects the database
    /// or the login.
    ///
    /// # Cancellation
    /// Dropping the future closes the connection. The server ends a blocked statement by itself.
    async fn visit(&self, instance: &str, valid_for: Duration) -> Result<Visit, StoreError>;
}

/// What a visit has found.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Visit {
    /// Every destination of the store, sorted by name.
    pub destinations: Vec<Visited>,
    /// The relays whose last visit is still valid, including this one.
    pub visitors: Vec<Visitor>,
    /// The time until the earliest timer is due. Zero if it is already due.
    pub timer_in: Option<Duration>,
    /// The declarations and the visitors' configurations, without relays that only send heartbeats.
    /// `None` if the store does not keep them.
    #[doc(hidden)]
    pub roster: Option<crate::fleet::Roster>,
}

/// One destination, as a visit has found it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Visited {
    /// Its declaration in the store.
    pub destination: Destination,
    /// A paused destination is claimed by no relay.
    pub paused: bool,
    /// The holder of its lease, alive or not.
    pub owner: Option<String>,
    /// A leader would find something to do now: seqs after the cursor, an open gap, a request, a
    /// due message, or parked messages whose key is free. False positives are allowed, unless they
    /// remain after a leader has caught up. False negatives are not.
    pub has_work: bool,
    /// The time until the next retry or scheduled message is due.
    pub due_in: Option<Duration>,
    /// Messages are retrying or parked.
    pub has_waiting: bool,
    /// Dead messages. A store may stop counting at 1,000.
    pub dead: u64,
}

impl Visited {
    /// Returns a destination that has nothing to do.
    pub fn new(destination: Destination) -> Self {
        Self {
            destination,
            paused: false,
            owner: None,
            has_work: false,
            due_in: None,
            has_waiting: false,
            dead: 0,
        }
    }

    /// Returns `false` if the store may have stopped counting the dead messages.
    pub fn is_dead_exact(&self) -> bool {
        self.dead != 1_000
    }
}

/// A relay that visits a store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Visitor {
    /// Its name.
    pub instance: String,
    /// The time since its last visit, by the store's clock.
    pub age: Duration,
    /// How long that visit is valid: about three times the interval of its visits.
    pub valid_for: Duration,
}

impl Visitor {
    /// Returns the record of a visit.
    pub fn new(instance: String, age: Duration, valid_for: Duration) -> Self {
        Self {
            instance,
            age,
            valid_for,
        }
    }
}

/// Checks the name of a store. A valid name needs no escaping in a URL, a topic or a file name.
///
/// # Errors
/// The rule that `name` breaks, without the name.
pub fn check_store_name(name: &str) -> Result<(), String> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let is_valid = name.len() <= limits::NAME_BYTES_MAX
        && name.starts_with(is_word)
        && name.chars().all(|c| is_word(c) || c == '-' || c == '.');
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "a store's name must be 1 to {} characters of A-Z a-z 0-9 _ - . and cannot start \
             with - or .",
            limits::NAME_BYTES_MAX
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_names_cannot_carry_url_or_path_syntax() {
        for valid in ["shop", "tenant_0042", "EU-1.orders", "7", &"a".repeat(63)] {
            assert_eq!(check_store_name(valid), Ok(()), "{valid}");
        }
        let long = "a".repeat(64);
        let syntax = ["a/b", "a?host=x", "a@b", "a#", "a%2f", "a b", "a:1", "{a}"];
        for invalid in ["", "..", "-x", "é", "a\n", &long]
            .into_iter()
            .chain(syntax)
        {
            assert!(check_store_name(invalid).is_err(), "{invalid:?}");
        }
    }
}
