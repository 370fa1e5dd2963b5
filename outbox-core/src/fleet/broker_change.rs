//! A destination's last change of broker. It is the key `moved` of the stored declaration, which
//! earlier releases ignore.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::broker::inbox_consumer;
use crate::delivery::Destination;
use crate::fleet::TERMS_KEY;
use crate::message::Seq;

const KEY: &str = "moved";

/// Holds a [`Before`].
const BEFORE_KEY: &str = "elsewhere_before";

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
    /// A return to the kind before lowers it again.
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
        let old: Value = serde_json::from_str(stored)?;
        let from = Destination::deserialize(&old)?.broker;
        let mut json = serde_json::to_value(new)?;
        if from == new.broker {
            for key in [KEY, BEFORE_KEY, TERMS_KEY] {
                if let Some(kept) = old.get(key) {
                    json[key] = kept.clone();
                }
            }
            return Ok(json);
        }
        let earlier = Self::of(stored);
        let so_far = earlier.as_ref().map_or(0, |e| e.elsewhere_through);
        let before = Before::deserialize(&old[BEFORE_KEY]).ok();
        let (elsewhere_through, before) = match before {
            before if kind(&from) == kind(&new.broker) => (so_far, before),
            // After a rollback, the messages in between may have no reader where they went.
            Some((left, through)) if kind(&left) == kind(&new.broker) => {
                (through, Some((from.clone(), so_far)))
            }
            _ => (cursor, Some((from.clone(), so_far))),
        };
        json[BEFORE_KEY] = serde_json::to_value(before)?;
        json[KEY] = serde_json::to_value(Self {
            from,
            at: Utc::now(),
            elsewhere_through,
        })?;
        Ok(json)
    }
}

/// The last broker of another kind, and `elsewhere_through` while the destination used it.
type Before = (String, Seq);

/// Returns a broker's family, and the consumer of a queue.
fn kind(broker: &str) -> (&str, Option<&str>) {
    (family(broker), inbox_consumer(broker).map(|(name, _)| name))
}

/// Returns what the schemes of one adapter have in common.
pub(crate) fn family(broker: &str) -> &str {
    match broker.split([':', '+', '-']).next().unwrap_or_default() {
        "tls" | "nats" => "nats",
        "postgres" | "postgresql" => "postgres",
        "redis" | "rediss" | "valkey" | "valkeys" => "redis",
        scheme @ ("sqs" | "sns") => scheme,
        scheme => scheme.trim_end_matches('s'),
    }
}
