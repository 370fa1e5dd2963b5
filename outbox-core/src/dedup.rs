//! Enqueue once: a key that admits one message of a topic within a time window.

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde::Serialize;
use uuid::Uuid;

use crate::message::{check_span, text};
use crate::{InvalidMessage, StoreError, limits};

const WINDOW_DAYS_MAX: u64 = 366;

/// The first enqueue with this key stores its message. Later ones for the same topic store nothing
/// and get that message's id, until the first one's window has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Dedup {
    /// 1 to 512 bytes. It is independent of the message's key. A store keeps only its hash.
    pub key: String,
    /// 1 ms to 366 days, by the store's clock. A duplicate does not extend it.
    pub window: Duration,
}

impl Dedup {
    /// Returns a key with its window.
    pub fn new(key: impl ToString, window: Duration) -> Self {
        Self {
            key: key.to_string(),
            window,
        }
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// The argument that is invalid, with its value or size.
    pub fn validate(&self) -> Result<(), InvalidMessage> {
        text("dedup_key", &self.key, limits::KEY_BYTES_MAX)?;
        check_span(
            "dedup_window",
            self.window,
            Duration::from_millis(1),
            WINDOW_DAYS_MAX,
        )
    }
}

/// What operator tools do to dedup keys: see [`Admin::dedup`](crate::Admin::dedup).
#[async_trait]
pub trait DedupAdmin: Send + Sync {
    /// Returns the message that holds a key. `None`: the key is free.
    async fn holder(&self, topic: &str, key: &str) -> Result<Option<DedupHolder>, StoreError>;

    /// Frees a key, and returns whether it was held. If it was, this is audited as `release_dedup`,
    /// with the topic as subject.
    async fn release_key(&self, topic: &str, key: &str) -> Result<bool, StoreError>;
}

/// The message that holds a dedup key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DedupHolder {
    /// Its id.
    pub id: Uuid,
    /// The end of its window.
    pub until: DateTime<Utc>,
}

impl DedupHolder {
    /// Returns a holder.
    pub fn new(id: Uuid, until: DateTime<Utc>) -> Self {
        Self { id, until }
    }
}
