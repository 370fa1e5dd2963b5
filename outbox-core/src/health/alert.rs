//! Alerts, and the ports that deliver and keep them.

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::message::StoreError;

/// What an alert is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertKind {
    /// Messages are dead: attempts exhausted, or rejected permanently.
    Dead,
    /// A broker or the store cannot be reached.
    Outage,
    /// A gap stays open: a transaction holds a seq for long.
    StuckGap,
    /// The oldest pending message is older than the threshold.
    Lag,
    /// Messages that no route covers.
    Unrouted,
    /// Rows fell into the default partition: maintenance does not keep up.
    DefaultPartition,
    /// A broker dropped messages as duplicates that this relay had not sent before.
    UnexpectedDuplicate,
    /// A scheduled reconciliation found missing, unexpected or dead messages, or was inconclusive.
    Losses,
    /// A consumer has not applied what was sent long ago.
    Unapplied,
    /// Prepared messages stay undecided after repeated checks with their service. The alert's
    /// destination is the name of that client.
    Undecided,
    /// A destination stopped and needs an operator (foreign store, sequence behind, schema).
    Stopped,
}

/// Whether it began or ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertState {
    /// The condition holds.
    Firing,
    /// The condition has ended.
    Resolved,
}

/// One notification, already grouped and rate-limited.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Alert {
    /// What it is about.
    pub kind: AlertKind,
    /// Whether it began or ended.
    pub state: AlertState,
    /// The destination, for [`AlertKind::Unapplied`] the consumer, or `None` for the store as a whole.
    pub destination: Option<String>,
    /// One sentence for a person, with the numbers and what to do.
    pub text: String,
    /// The number of events that this notification groups.
    pub count: u64,
    /// When.
    pub at: DateTime<Utc>,
}

/// What identifies an [`Alert`] besides its kind and destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AlertOrigin {
    /// The store, if it is one of several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// A short stable word or name. Alerts with different causes fire and resolve separately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

impl AlertOrigin {
    /// Returns an origin.
    pub fn new(store: Option<&str>, cause: Option<&str>) -> Self {
        Self {
            store: store.map(str::to_owned),
            cause: cause.map(str::to_owned),
        }
    }
}

/// An alert that has fired and is not resolved, as its relay reports it to the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FiringAlert {
    /// The [`AlertKind`] as JSON spells it. A newer relay may report other kinds.
    pub kind: String,
    /// See [`Alert::destination`].
    pub subject: Option<String>,
    /// See [`AlertOrigin::cause`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Its latest text.
    pub text: String,
}

impl FiringAlert {
    /// Returns an alert.
    pub fn new(kind: AlertKind, subject: Option<String>, text: String) -> Self {
        let kind = serde_json::json!(kind);
        Self {
            kind: kind.as_str().unwrap_or_default().to_owned(),
            subject,
            cause: None,
            text,
        }
    }

    /// Sets the cause.
    #[must_use]
    pub fn with_cause(mut self, cause: Option<&str>) -> Self {
        self.cause = cause.map(str::to_owned);
        self
    }
}

/// An alert that has fired and is not resolved, as the store keeps it after its relay has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OpenAlert {
    /// What it is about.
    pub kind: AlertKind,
    /// See [`Alert::destination`].
    pub subject: Option<String>,
    /// The store and the cause in its notification.
    pub origin: AlertOrigin,
    /// The relay that fired it last.
    pub relay: String,
    /// When that relay saved it.
    pub at: DateTime<Utc>,
}

impl OpenAlert {
    /// Returns an alert that `relay` saves at the time `at`.
    pub fn new(
        (kind, subject): (AlertKind, Option<String>),
        origin: AlertOrigin,
        relay: String,
        at: DateTime<Utc>,
    ) -> Self {
        Self {
            kind,
            subject,
            origin,
            relay,
            at,
        }
    }

    /// Returns its primary key: a hash of its kind, subject and cause.
    pub fn id(&self) -> i64 {
        let identity = serde_json::json!([self.kind, self.subject, self.origin.cause]);
        let hash = Uuid::new_v5(&Uuid::NAMESPACE_OID, identity.to_string().as_bytes());
        hash.as_u64_pair().0.cast_signed()
    }

    /// Returns it as JSON in ASCII, which a database of any encoding can store.
    pub fn encode(&self) -> String {
        in_ascii(&serde_json::json!(self).to_string())
    }

    /// Reverses [`OpenAlert::encode`]. Returns `None` for an alert that only a newer relay knows.
    pub fn decode(json: &str) -> Option<Self> {
        serde_json::from_str(json).ok()
    }
}

/// Escapes the characters of `json` that are not ASCII.
pub(crate) fn in_ascii(json: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    json.encode_utf16().map(escape).collect()
}

/// Keeps a store's open alerts, so that any relay can resolve them.
#[async_trait]
pub trait OpenAlerts: Send + Sync {
    /// Returns the open alerts, at most 10,000.
    async fn read_alerts(&self) -> Result<Vec<OpenAlert>, StoreError>;

    /// Adds or replaces `fired`, and deletes `resolved`, by [`OpenAlert::id`]. No id is in both.
    async fn save_alerts(
        &self,
        fired: &[OpenAlert],
        resolved: &[OpenAlert],
    ) -> Result<(), StoreError>;
}

/// Where alerts go: a log, a webhook, a command.
#[async_trait]
pub trait AlertSink: Send + Sync {
    /// Name of the sink, for the log line when it fails.
    fn name(&self) -> &str;
    /// Delivers one alert; the caller bounds it in time and logs a failure.
    ///
    /// # Errors
    /// Why delivery failed. The caller logs it.
    async fn send(&self, alert: &Alert) -> Result<(), Box<dyn std::error::Error + Send + Sync>>;

    /// Like [`AlertSink::send`], for an alert about one of several stores. Its text names the
    /// store. [`AlertSink::send_from`] supersedes it.
    ///
    /// # Errors
    /// As [`AlertSink::send`].
    #[doc(hidden)]
    async fn send_for_store(
        &self,
        _store: &str,
        alert: &Alert,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.send(alert).await
    }

    /// Like [`AlertSink::send`], with the alert's store and cause. A relay calls only this method,
    /// so a wrapper must forward it.
    ///
    /// # Errors
    /// As [`AlertSink::send`].
    async fn send_from(
        &self,
        origin: &AlertOrigin,
        alert: &Alert,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        match &origin.store {
            Some(store) => self.send_for_store(store, alert).await,
            None => self.send(alert).await,
        }
    }
}
