//! Where messages go.

use serde::{Deserialize, Serialize};

use crate::delivery::RetryPolicy;
use crate::message::TopicPattern;

/// Name of a destination: 1 to 63 bytes of `[a-z0-9_-]`, as in `outbox.toml`.
pub type DestinationName = String;

/// A broker, with the topics that it receives and how they are delivered.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Destination {
    /// Its name, unique in the store.
    pub name: DestinationName,
    /// The topics it covers. A change takes effect at the store's current last seq.
    pub patterns: Vec<TopicPattern>,
    /// URL of the broker, without secrets: shown by `outbox status`.
    pub broker: String,
    /// Whether messages of one key keep their order.
    pub order: Order,
    /// What becomes of the rest of a key when one of its messages is dead.
    pub on_dead: OnDead,
    /// When to try again.
    pub retry: RetryPolicy,
    /// Where a new destination starts; of no effect on one that exists.
    pub start: Start,
    /// A paused destination keeps its cursor and sends nothing.
    pub paused: bool,
}

impl Destination {
    /// Describes how this declaration differs from `stored`. Empty if they are equivalent.
    pub fn changes(&self, stored: &Self) -> Vec<String> {
        let topics = |of: &Self, without: &Self| {
            let missing = of.patterns.iter().filter(|p| !without.patterns.contains(p));
            missing.map(|p| p.as_str().to_owned()).collect::<Vec<_>>()
        };
        let (more, less) = (topics(self, stored), topics(stored, self));
        let mut changes = Vec::new();
        if !less.is_empty() {
            changes.push(format!("topics {} removed", less.join(", ")));
        }
        if !more.is_empty() {
            changes.push(format!("topics {} added", more.join(", ")));
        }
        let settings = [
            (
                "broker",
                format!("{:?}", self.broker),
                format!("{:?}", stored.broker),
            ),
            ("order", word(&self.order), word(&stored.order)),
            ("on_dead", word(&self.on_dead), word(&stored.on_dead)),
            ("retry", word(&self.retry), word(&stored.retry)),
            ("paused", self.paused.to_string(), stored.paused.to_string()),
        ];
        let changed = settings.into_iter().filter(|(_, new, old)| new != old);
        changes.extend(changed.map(|(key, new, old)| format!("{key} changed from {old} to {new}")));
        changes
    }
}

/// As it is written in JSON.
fn word(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// Whether messages of one key keep their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// Messages of one (topic, key) keep their order; a failing one parks the later ones.
    #[default]
    Key,
    /// No order: a failing message holds up nothing.
    None,
}

/// What becomes of the rest of a key when one of its messages is dead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDead {
    /// The rest of the key waits until an operator resends or discards the dead message.
    #[default]
    BlockKey,
    /// Later messages of the key are delivered without it.
    Skip,
}

/// Where a new destination starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Start {
    /// At the oldest message that is still retained.
    #[default]
    Beginning,
    /// After the last seq taken when it was created.
    End,
    /// At the first message created at or after this time; a few earlier ones may come too.
    At(chrono::DateTime<chrono::Utc>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_older_file_would_take_away_is_named_first() {
        let destination = |patterns: &[&str], order| Destination {
            name: "shop".to_owned(),
            patterns: patterns.iter().map(|p| p.parse().expect("valid")).collect(),
            broker: "log:./log".to_owned(),
            order,
            on_dead: OnDead::default(),
            retry: RetryPolicy::default(),
            start: Start::Beginning,
            paused: false,
        };
        let stored = destination(&["orders.*", "refunds"], Order::Key);
        let same = Destination {
            start: Start::End,
            ..destination(&["refunds", "orders.*"], Order::Key)
        };
        assert!(same.changes(&stored).is_empty(), "a start is of no effect");
        let older = destination(&["orders.*", "carts"], Order::None);
        let expected = [
            "topics refunds removed",
            "topics carts added",
            "order changed from \"key\" to \"none\"",
        ];
        assert_eq!(older.changes(&stored), expected);
    }
}
