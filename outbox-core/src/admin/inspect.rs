//! What the dashboard needs from a store besides [`Admin`]: searches, history and user names.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde_json::Value;
use uuid::Uuid;

use crate::admin::{Admin, MessageDetail};
use crate::message::{DeliveryState, Seq, StoreError, TopicPattern};

/// The optional part of a store's operator port: see [`Admin::inspect`]. No call reads more rows
/// than its arguments allow, whatever the size of the message table.
#[async_trait]
pub trait Inspect: Send + Sync {
    /// Returns a range of seqs that contains the retained messages created between these times.
    /// It assumes that creation times grow with seqs, so callers add a margin.
    async fn seqs_between(
        &self,
        since: Option<DateTime<Utc>>,
        until: Option<DateTime<Utc>>,
    ) -> Result<RangeInclusive<Seq>, StoreError>;

    /// Examines messages from the highest seq downwards.
    async fn scan(&self, scan: &Scan) -> Result<Scanned, StoreError>;

    /// Returns the retained messages among `seqs`, by ascending seq. Their payloads, and those of
    /// their edits, are cut to `payload_max` bytes.
    async fn messages(
        &self,
        seqs: &[Seq],
        payload_max: u32,
    ) -> Result<Vec<StoredMessage>, StoreError>;

    /// Returns the recorded failed attempts of a message, and when each destination last passed it.
    async fn delivery_events(&self, seq: Seq) -> Result<Vec<DeliveryEvent>, StoreError>;

    /// Stores `sample` for the minute that contains `at`, unless that minute has one. Deletes the
    /// samples that are more than 72 hours old.
    async fn add_sample(&self, at: DateTime<Utc>, sample: &Value) -> Result<(), StoreError>;

    /// Returns the samples from `since` on, oldest first, each with the start of its minute.
    async fn samples(
        &self,
        since: DateTime<Utc>,
    ) -> Result<Vec<(DateTime<Utc>, Value)>, StoreError>;

    /// Returns this store with `user` as the name that the audit log records for resends, discards,
    /// edits, pauses and [`Inspect::audit_letters`]. The store does not verify the name.
    fn acting_as(&self, user: &str) -> Arc<dyn Admin>;

    /// Audits an action on a consumer's dead letters, which the store does not otherwise see.
    /// `action` is `redrive`, `edit_letters` or `forget`.
    async fn audit_letters(
        &self,
        action: &'static str,
        consumer: &str,
        letters: u64,
    ) -> Result<(), StoreError>;

    /// Returns the user names of the audit records in `ids` that have one.
    async fn audit_users(
        &self,
        ids: RangeInclusive<i64>,
    ) -> Result<BTreeMap<i64, String>, StoreError>;

    /// Returns this store with `detail` as a text that the audit log keeps beside each action, as
    /// it keeps the name of [`Inspect::acting_as`]. `detail` is ASCII, and has at most 16 KiB.
    /// `None`: the store keeps no details.
    fn with_audit_detail(&self, detail: &str) -> Option<Arc<dyn Admin>> {
        let _ = detail;
        None
    }

    /// Returns the details of the audit records in `ids` that have one.
    async fn audit_details(
        &self,
        ids: RangeInclusive<i64>,
    ) -> Result<BTreeMap<i64, String>, StoreError> {
        let _ = ids;
        Ok(BTreeMap::new())
    }
}

/// One bounded step of a search. A message matches if it passes every filter that is set.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Scan {
    /// The lowest seq to examine.
    pub from: Seq,
    /// The highest seq to examine.
    pub through: Seq,
    /// The most messages to examine.
    pub rows: u32,
    /// The most matches to return.
    pub limit: u32,
    /// Examines only messages with a delivery record, and matches those in this state.
    pub state: Option<DeliveryState>,
    /// With `state`: only the delivery records of this destination.
    pub destination: Option<String>,
    /// The message's id.
    pub id: Option<Uuid>,
    /// A pattern that the topic matches.
    pub topic: Option<TopicPattern>,
    /// Patterns that the topic must not match.
    pub except_topics: Vec<TopicPattern>,
    /// The exact key.
    pub key: Option<String>,
    /// Created at or after this time.
    pub since: Option<DateTime<Utc>>,
    /// Created before this time.
    pub until: Option<DateTime<Utc>>,
    /// Bytes that occur in the first [`Scan::TEXT_BYTES`] of the payload.
    pub text: Option<String>,
}

impl Scan {
    /// How much of each payload is searched. More makes a search of large payloads slower.
    pub const TEXT_BYTES: u32 = 64 * 1024;
}

/// The result of a [`Scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scanned {
    /// The highest matching seqs, descending.
    pub matches: Vec<Seq>,
    /// How many messages were examined. Fewer than [`Scan::rows`] means that the range has no more.
    pub examined: u64,
    /// The lowest seq that was examined.
    pub lowest: Option<Seq>,
}

/// A message from [`Inspect::messages`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct StoredMessage {
    /// The message, with its state at every destination.
    pub detail: MessageDetail,
    /// The size of its payload before it was cut.
    pub payload_bytes: u64,
    /// It is not delivered before this time.
    pub deliver_after: Option<DateTime<Utc>>,
    /// It is not delivered after this time.
    pub expires_at: Option<DateTime<Utc>>,
}

impl StoredMessage {
    /// Returns a message without a schedule or an expiry.
    pub fn new(detail: MessageDetail, payload_bytes: u64) -> Self {
        Self {
            detail,
            payload_bytes,
            deliver_after: None,
            expires_at: None,
        }
    }
}

/// Something that happened to a message at a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeliveryEvent {
    /// The destination.
    pub destination: String,
    /// When the relay settled it.
    pub at: DateTime<Utc>,
    /// The number and the error of a failed attempt. Numbers restart after a resend. `None`: the
    /// relay had passed the message by this time, so it was sent unless it has a delivery record.
    pub failure: Option<(u32, String)>,
}

impl DeliveryEvent {
    /// Attempts of one delivery that are recorded, besides the one that dead-letters the message.
    /// More would let a message with unlimited retries fill the store.
    pub const ATTEMPTS_MAX: u32 = 25;

    /// Returns an event.
    pub fn new(destination: String, at: DateTime<Utc>, failure: Option<(u32, String)>) -> Self {
        Self {
            destination,
            at,
            failure,
        }
    }
}
