//! A destination's last change of broker. It is the key `moved` of the stored declaration, which
//! earlier releases ignore.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Destination, Seq, inbox_consumer};

const KEY: &str = "moved";

/// When a destination last got another broker address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BrokerChange {
    /// The address before, without secrets.
    pub from: String,
    /// When the new one was declared.
    pub at: DateTime<Utc>,
    /// The messages up to this seq went to another kind of broker, or to another consumer. A new
    /// address of the same kind does not raise it: that may be the same cluster, or replace a lost one.
    pub elsewhere_through: Seq,
}

impl BrokerChange {
    /// Reads it from a stored declaration.
    #[doc(hidden)]
    pub fn of(stored: &str) -> Option<Self> {
        Self::deserialize(serde_json::from_str::<Value>(stored).ok()?.get(KEY)?).ok()
    }

    /// Returns the JSON that replaces the declaration `stored`, when the destination is at `cursor`.
    #[doc(hidden)]
    pub fn declaration(stored: &str, new: &Destination, cursor: Seq) -> serde_json::Result<Value> {
        let from = serde_json::from_str::<Destination>(stored)?.broker;
        let mut change = Self::of(stored);
        if from != new.broker {
            let elsewhere_through = match kind(&from) == kind(&new.broker) {
                true => change.map_or(0, |earlier| earlier.elsewhere_through),
                false => cursor,
            };
            change = Some(Self {
                from,
                at: Utc::now(),
                elsewhere_through,
            });
        }
        let mut json = serde_json::to_value(new)?;
        if let Some(change) = change {
            json[KEY] = serde_json::to_value(change)?;
        }
        Ok(json)
    }
}

/// Returns what the schemes of one adapter have in common, and the consumer of a queue.
fn kind(broker: &str) -> (&str, Option<&str>) {
    let scheme = match broker.split([':', '+', '-']).next().unwrap_or_default() {
        "tls" => "nats",
        "postgresql" => "postgres",
        "valkey" | "valkeys" => "redis",
        scheme => scheme,
    };
    (
        scheme.trim_end_matches('s'),
        inbox_consumer(broker).map(|(name, _)| name),
    )
}
