//! `ledger.json`: what a release's fixtures contain.
//!
//! Released ledgers are never edited, so a new field must be optional.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Ledger {
    /// Output of `outbox --version`.
    pub program: String,
    /// The role that owns the PostgreSQL schema.
    pub owner: String,
    /// Versions of the two schemas and of the broker log.
    pub formats: Value,
    /// Committed records by topic.
    pub topics: BTreeMap<String, Vec<Record>>,
    /// Selected settings by topic.
    pub settings: BTreeMap<String, BTreeMap<String, Value>>,
    /// Committed offsets by consumer group.
    pub groups: BTreeMap<String, Vec<Committed>>,
    /// The stores `pg` and `lite`, and from 52694c99 on `my`.
    pub stores: BTreeMap<String, Contents>,
    /// The `outbox capture` command that was run on PostgreSQL.
    pub capture: Option<String>,
    /// The same for MySQL, from d1a72aab on.
    pub mysql_capture: Option<String>,
}

/// Topic, partition, offset and metadata.
pub type Committed = (String, i32, i64, String);
/// State, attempts, whether it blocks its key, and last error, by message ID.
pub type Deliveries = BTreeMap<String, (String, u32, bool, Option<String>)>;

/// A record in the broker log.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Record {
    pub partition: i32,
    pub offset: i64,
    pub key: Option<String>,
    /// The header `ce_id`.
    pub id: Option<String>,
    /// [`digest`] of the payload.
    pub value: String,
    /// [`digest`] of the headers as `{"a": "1", "b": "2"}`, sorted by name.
    pub headers: String,
}

/// What one store contains.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Contents {
    /// In the order in which they were enqueued.
    pub messages: Vec<Message>,
    /// The delivery records.
    pub exceptions: Deliveries,
    /// IDs in the inbox of the consumer `billing`.
    pub applied: Vec<String>,
    /// ID of a delivered message with a resend request that no relay has applied.
    pub again: String,
    /// ID of the message in the consumer's dead letter.
    pub letter: String,
    /// A file that `outbox send` has enqueued to its end.
    pub sent: Option<SentFile>,
    /// From d1a72aab on.
    pub features: Option<Features>,
    /// From d1a72aab on, except on SQLite.
    pub attempts: Option<Attempts>,
    /// IDs in the queue of the consumer `mail`. From 4e6f7fa2 on, except on SQLite.
    pub queued: Option<Vec<String>>,
}

impl Contents {
    /// Returns the IDs of the messages with one of these fates, in order.
    pub fn ids(&self, fates: &[Fate]) -> Vec<String> {
        let matching = self.messages.iter().filter(|m| fates.contains(&m.fate));
        matching.map(|message| message.id.clone()).collect()
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Message {
    pub id: String,
    pub fate: Fate,
    pub key: String,
    pub topic: String,
    /// [`digest`] of the payload.
    pub value: String,
}

/// The state in which the release left a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    Delivered,
    /// Enqueued after the relay stopped.
    Pending,
    /// Committed into a stored gap after the relay stopped.
    Late,
    /// Left a stored gap, and was rolled back after the relay stopped.
    RolledBack,
    Scheduled,
    Expired,
    Dead,
    Parked,
    Discarded,
    Unrouted,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct SentFile {
    /// Absolute path at the time of recording. The stored position is keyed by it.
    pub path: String,
    pub text: String,
    pub topic: String,
}

/// Timers, dedup keys, an erasure and the payload limit.
#[derive(Debug, Deserialize, Serialize)]
pub struct Features {
    /// The output of the commands that show them.
    pub shown: BTreeMap<String, Value>,
    /// [`digest`] of each payload that a relay has yet to deliver, by message ID.
    pub pending: BTreeMap<String, String>,
}

/// The references of a consumer's deferred messages.
#[derive(Debug, Deserialize, Serialize)]
pub struct Attempts {
    /// Has failed twice, and is due.
    pub retrying: String,
    /// Waits after `retrying`.
    pub follower: String,
    /// A dead letter that blocks its key.
    pub dead: String,
    /// Waits after `dead`.
    pub blocked: String,
}

/// Returns the first 16 hex digits of the SHA-256.
pub fn digest(bytes: &[u8]) -> String {
    hex(&ring::digest::digest(&ring::digest::SHA256, bytes).as_ref()[..8])
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
