//! Enqueue once, as operators see it.

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde::Serialize;
use uuid::Uuid;

use crate::message::StoreError;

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
