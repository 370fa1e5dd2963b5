//! Counts the members that offer each protocol, which avoids scanning all members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::request::Protocol;

/// Name of a protocol → how many members offer it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Offers(BTreeMap<Arc<str>, usize>);

impl Offers {
    /// One more member offers these.
    pub fn add(&mut self, protocols: &[Protocol]) {
        for name in names(protocols) {
            *self.0.entry(name.clone()).or_default() += 1;
        }
    }

    /// One member fewer offers these.
    pub fn remove(&mut self, protocols: &[Protocol]) {
        for name in names(protocols) {
            match self.0.get_mut(name) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.0.remove(name)),
            }
        }
    }

    /// Returns the number of members that offer a protocol.
    pub fn of(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or(0)
    }
}

/// Deduplicates the names, since a member can list a protocol twice.
fn names(protocols: &[Protocol]) -> BTreeSet<&Arc<str>> {
    protocols.iter().map(|protocol| &protocol.name).collect()
}
