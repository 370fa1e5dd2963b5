//! Checks the order of one key's messages against PostgreSQL's snapshots. It does no I/O.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

/// Which transactions a call could see, as `pg_snapshot` is written: `xmin:xmax:running,…`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    end: u64,
    running: Vec<u64>,
}

impl Snapshot {
    /// Reads PostgreSQL's text.
    ///
    /// # Errors
    /// The text is not a snapshot.
    pub fn parse(text: &str) -> Result<Self> {
        let mut parts = text.split(':');
        let (_, end, running) = (parts.next(), parts.next(), parts.next());
        let end = end.context("a snapshot without an end")?.parse()?;
        let running = running.unwrap_or_default().split(',');
        let running: Result<Vec<u64>, _> = running
            .filter(|id| !id.is_empty())
            .map(str::parse)
            .collect();
        let mut running = running?;
        running.sort_unstable();
        Ok(Self { end, running })
    }

    /// Whether the commit of `transaction` was visible; valid only for committed transactions.
    fn sees(&self, transaction: u64) -> bool {
        transaction < self.end && self.running.binary_search(&transaction).is_err()
    }
}

/// The messages of one key that the log holds after the current one. A key is walked from its last
/// message to its first.
#[derive(Debug, Default)]
pub struct Later {
    /// The earliest position within each transaction, because that message must precede the most
    /// others.
    places: BTreeMap<u64, (i32, String)>,
}

impl Later {
    /// One of the later messages that had to come before this one, if there is any: it was enqueued
    /// earlier in the same transaction, or its commit was visible before this one's call began.
    ///
    /// Costs a step for each transaction that ran during the call at most.
    pub fn overtaken(&self, transaction: u64, place: i32, seen: &Snapshot) -> Option<&str> {
        if let Some((earliest, id)) = self.places.get(&transaction)
            && *earliest < place
        {
            return Some(id);
        }
        let committed = self.places.range(..seen.end);
        let mut before = committed.filter(|(id, _)| **id != transaction && seen.sees(**id));
        before.next().map(|(_, (_, id))| id.as_str())
    }

    /// Adds the current message, before the walk moves to the previous one.
    pub fn add(&mut self, transaction: u64, place: i32, id: String) {
        let earliest = self
            .places
            .entry(transaction)
            .or_insert((i32::MAX, id.clone()));
        if place < earliest.0 {
            *earliest = (place, id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: [usize; 0] = [];

    /// Takes messages as (transaction, position, snapshot) in the broker log's order. Returns the
    /// indexes of those that overtook another message.
    fn wrong(log: &[(u64, i32, &str)]) -> Vec<usize> {
        let mut later = Later::default();
        let mut wrong = Vec::new();
        for (at, (transaction, place, seen)) in log.iter().enumerate().rev() {
            let seen = Snapshot::parse(seen).expect("a snapshot");
            if later.overtaken(*transaction, *place, &seen).is_some() {
                wrong.push(at);
            }
            later.add(*transaction, *place, at.to_string());
        }
        wrong.reverse();
        wrong
    }

    #[test]
    fn one_transaction_keeps_the_order_of_its_calls() {
        assert_eq!(
            wrong(&[(7, 0, "7:7:"), (7, 1, "7:7:"), (7, 2, "7:7:")]),
            NONE
        );
        assert_eq!(
            wrong(&[(7, 2, "7:7:"), (7, 0, "7:7:"), (7, 1, "7:7:")]),
            [0]
        );
    }

    #[test]
    fn what_was_visible_before_a_call_comes_before_it() {
        assert_eq!(wrong(&[(7, 0, "7:7:"), (8, 0, "8:8:")]), NONE);
        assert_eq!(wrong(&[(8, 0, "8:8:"), (7, 0, "7:7:")]), [0]);
    }

    #[test]
    fn what_was_still_running_or_began_later_may_come_in_any_order() {
        assert_eq!(wrong(&[(8, 0, "7:9:7"), (7, 0, "7:9:8")]), NONE);
        assert_eq!(
            wrong(&[(7, 0, "7:7:"), (9, 0, "9:9:"), (8, 0, "7:7:")]),
            [1]
        );
    }

    #[test]
    fn a_forgotten_transaction_hides_no_other_one() {
        // 3 was open all the time: 5 was visible to 6 nevertheless.
        assert_eq!(
            wrong(&[(6, 0, "3:6:3"), (5, 0, "3:5:3"), (3, 0, "3:3:")]),
            [0]
        );
    }
}
