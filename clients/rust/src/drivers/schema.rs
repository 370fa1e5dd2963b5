//! The PostgreSQL schema of an outbox, and the statements that read its messages.

use std::fmt;
use std::sync::Arc;

/// A schema name, which displays as a quoted identifier.
#[derive(Clone, Debug)]
pub(crate) struct Schema(Arc<str>);

impl Default for Schema {
    fn default() -> Self {
        Self::new("outbox")
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.replace('"', "\"\""))
    }
}

impl Schema {
    pub(crate) fn new(name: &str) -> Self {
        Self(name.into())
    }

    /// Returns the call that reads the store's payload limit.
    #[cfg(any(feature = "tokio-postgres", feature = "diesel"))]
    pub(crate) fn payload_limit(&self) -> String {
        format!("{self}.payload_limit()")
    }

    /// Selects the highest visible seq, or 0.
    pub(crate) fn last_seq(&self) -> String {
        format!("select coalesce(max(seq), 0) from {self}.message")
    }

    /// Selects the two arguments of [`crate::drivers::recorded::message`] for each message after `seq`.
    pub(crate) fn messages_after(&self, seq: i64) -> String {
        format!(
            "select json_build_array(id, topic, key, content_type, headers,
                        (extract(epoch from deliver_after) * 1000000)::bigint,
                        (extract(epoch from expires_at) * 1000000)::bigint)::text, payload
               from {self}.message where seq > {seq} order by seq"
        )
    }

    /// Selects the same for a timer. The caller appends a parameter for its name.
    pub(crate) fn timer_named(&self) -> String {
        format!(
            "select json_build_array(id, topic, key, content_type, headers,
                        (extract(epoch from fire_at) * 1000000)::bigint, null)::text, payload
               from {self}.timer where name = "
        )
    }
}
