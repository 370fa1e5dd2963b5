//! A broker's own report that it no longer has messages that it acknowledged.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};

use crate::consumer::Source;

/// Acknowledged messages that a broker has lost. See [`crate::Response::losses`].
#[derive(Clone)]
#[non_exhaustive]
pub struct Loss {
    /// Where the loss is and what revealed it, as a clause without secrets.
    pub text: String,
    /// The lost messages were enqueued at or after this time.
    pub since: DateTime<Utc>,
    /// The loss may reach back before `since`, to messages that this process did not publish.
    pub may_be_older: bool,
    /// With this, the relay finds out when the loss is repaired.
    pub records: Option<Arc<dyn HeldRecords>>,
}

/// Opens what a broker holds, for reading.
#[async_trait]
pub trait HeldRecords: Send + Sync {
    /// Returns the records that the broker holds now, or why they cannot be read.
    async fn open(&self) -> Result<Arc<dyn Source>, String>;
}

impl Loss {
    /// Returns a loss of messages that were enqueued at or after `since`.
    pub fn new(text: impl Into<String>, since: DateTime<Utc>) -> Self {
        Self {
            text: text.into(),
            since,
            may_be_older: false,
            records: None,
        }
    }
}

impl PartialEq for Loss {
    fn eq(&self, other: &Self) -> bool {
        (&self.text, self.since, self.may_be_older)
            == (&other.text, other.since, other.may_be_older)
    }
}

impl fmt::Debug for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loss")
            .field("text", &self.text)
            .field("since", &self.since)
            .field("may_be_older", &self.may_be_older)
            .finish_non_exhaustive()
    }
}
