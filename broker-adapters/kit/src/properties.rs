//! Headers that are also native message properties in AMQP 0-9-1 and AMQP 1.0.

use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{Headers, Pending};

const PRIORITY: &str = "priority";
const REPLY_TO: &str = "reply-to";
const CORRELATION_ID: &str = "correlation-id";

/// The values of the headers `priority`, `reply-to` and `correlation-id`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AmqpProperties {
    /// The priority.
    pub priority: Option<u8>,
    /// The address for replies.
    pub reply_to: Option<String>,
    /// The id that relates a reply to its request.
    pub correlation_id: Option<String>,
}

impl AmqpProperties {
    /// Creates them from the properties of a received message.
    pub fn new(
        priority: Option<u8>,
        reply_to: Option<String>,
        correlation_id: Option<String>,
    ) -> Self {
        Self {
            priority,
            reply_to,
            correlation_id,
        }
    }

    /// Reads the headers of `message`. An empty text, or a priority that is not a number from 0 to
    /// 255, sets no property.
    pub fn of(message: &Pending) -> Self {
        let text = |name| message.header(name).filter(|value| !value.is_empty());
        Self {
            priority: text(PRIORITY).and_then(|priority| priority.parse().ok()),
            reply_to: text(REPLY_TO).map(str::to_owned),
            correlation_id: text(CORRELATION_ID).map(str::to_owned),
        }
    }

    /// Adds each property to `headers`, unless a header has its name already.
    pub fn add_to(self, headers: &mut Headers) {
        for (name, value) in [
            (PRIORITY, self.priority.map(|number| number.to_string())),
            (REPLY_TO, self.reply_to),
            (CORRELATION_ID, self.correlation_id),
        ] {
            if let Some(value) = value {
                headers.entry(name.to_owned()).or_insert(value);
            }
        }
    }
}

/// Returns the time from `now` until `message` expires, if it does. The result is at least 1 ms,
/// because some brokers take 0 for "never".
pub fn time_to_live(message: &Pending, now: DateTime<Utc>) -> Option<Duration> {
    let left = (message.expires_at? - now).to_std().unwrap_or_default();
    Some(left.max(Duration::from_millis(1)))
}
