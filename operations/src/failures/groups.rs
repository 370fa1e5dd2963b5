//! Groups the failures of one site by state, topic, type and cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use outbox_core::MessageState;
use serde::Serialize;

use super::Entry;
use crate::dead::Place;

/// The result of [`read`](super::read).
#[derive(Debug)]
#[non_exhaustive]
pub struct Failing {
    /// Where they fail.
    pub place: Place,
    /// The matches, oldest first.
    pub messages: Vec<Entry>,
    /// Reading stopped at its bound, so there may be more.
    pub estimated: bool,
}

/// Messages of one site with the same state, topic, type and cause.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Group {
    /// What `--group` takes. Groups that differ only in their state have the same.
    pub group: String,
    /// Where they fail.
    #[serde(flatten)]
    pub place: Place,
    /// Retrying, postponed or dead.
    pub state: MessageState,
    /// Their topic.
    pub topic: String,
    /// Their event type.
    #[serde(rename = "type")]
    pub event_type: String,
    /// What their errors have in common.
    pub cause: String,
    /// How many they are.
    pub messages: u64,
    /// There may be more.
    pub estimated: bool,
    /// The most attempts that one has used.
    pub attempts: u64,
    /// The messages that they block.
    pub behind: u64,
    /// The earliest of their last failures.
    pub first_at: Option<DateTime<Utc>>,
    /// The latest.
    pub last_at: Option<DateTime<Utc>>,
    /// When the first is due.
    pub next_attempt_at: Option<DateTime<Utc>>,
    /// The oldest. [`find`](super::find) returns its stack trace.
    pub sample: Entry,
}

impl Failing {
    /// Returns the groups, largest first.
    pub fn groups(&self) -> Vec<Group> {
        let mut members: BTreeMap<_, Vec<&Entry>> = BTreeMap::new();
        for entry in &self.messages {
            let key = (entry.group(&self.place), entry.state);
            members.entry(key).or_default().push(entry);
        }
        let groups = members.into_iter().map(|((group, state), all)| Group {
            group,
            place: self.place.clone(),
            state,
            topic: all[0].topic.clone(),
            event_type: all[0].event_type.clone(),
            cause: all[0].cause(),
            messages: all.len() as u64,
            estimated: self.estimated,
            attempts: all.iter().map(|one| one.attempts).max().unwrap_or(0),
            behind: all.iter().map(|one| one.behind).sum(),
            first_at: all.iter().filter_map(|one| one.failed_at).min(),
            last_at: all.iter().filter_map(|one| one.failed_at).max(),
            next_attempt_at: all.iter().filter_map(|one| one.next_attempt_at).min(),
            sample: all[0].clone(),
        });
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|group| Reverse(group.messages));
        groups
    }
}
