//! An operator's actions on destinations, resends and unrouted messages.

use std::fmt;
use std::str::FromStr;

use async_trait::async_trait;
use serde::{Serialize, Serializer};

use crate::admin::{ExceptionRow, Selection};
use crate::message::{DeliveryState, Seq, StoreError};

/// The error in the record of a retrying message that the target has not rejected.
pub const WAITING_FOR_TARGET: &str =
    "waiting for its target, which is slow or rejects other messages";

impl ExceptionRow {
    /// Returns whether the message is retrying without an error of its own: it only waits for its
    /// turn at the target.
    pub fn is_untried(&self) -> bool {
        let error = self.last_error.as_deref();
        self.state == DeliveryState::Retrying && error.is_none_or(|e| e == WAITING_FOR_TARGET)
    }
}

/// The operator's actions that affect more than one message. Running relays apply a change to a
/// destination at their next heartbeat.
#[async_trait]
pub trait Operate: Send + Sync {
    /// Returns every destination with its leader, by name.
    async fn destinations(&self) -> Result<Vec<Served>, StoreError>;

    /// Pauses a destination, or resumes it at its cursor. The state persists: a starting relay
    /// overrides it only if `paused` has changed in its configuration.
    async fn pause(&self, destination: &str, paused: bool) -> Result<(), StoreError>;

    /// Returns what [`Operate::remove`] would discard.
    async fn removal(&self, destination: &str) -> Result<Removal, StoreError>;

    /// Deletes a destination with its cursor, delivery records and routes. The messages stay for
    /// the other destinations.
    ///
    /// # Errors
    /// [`StoreError::Refused`] while a live relay leads it, because that relay would declare it
    /// again.
    async fn remove(&self, destination: &str) -> Result<(), StoreError>;

    /// Renames a destination, and keeps its cursor. The old name is rejected from then on, so that
    /// a relay with an outdated configuration does not send everything again.
    ///
    /// # Errors
    /// [`StoreError::Refused`] while a live relay leads it, or when the new name is taken.
    async fn rename(&self, old: &str, new: &str) -> Result<(), StoreError>;

    /// How many messages a request would name.
    async fn count(&self, destination: &str, selection: &Selection) -> Result<u64, StoreError>;

    /// As [`Admin::request`](crate::Admin::request) with [`RequestAction::Resend`](crate::RequestAction), at
    /// most `rate` messages a second.
    async fn resend(
        &self,
        destination: &str,
        selection: &Selection,
        rate: Option<u32>,
    ) -> Result<u64, StoreError>;

    /// Asks the relay to try these messages now, at most `rate` a second, and to end the backoff
    /// of their targets. Unlike a resend, it skips those that are sent or discarded before the
    /// relay reads the request. Without `seqs`, it ends every backoff of the destination.
    ///
    /// The default is a plain resend, which may send a message twice.
    async fn retry(
        &self,
        destination: &str,
        seqs: &[Seq],
        rate: Option<u32>,
    ) -> Result<(), StoreError> {
        let selection = Selection::Seqs(seqs.to_vec());
        self.resend(destination, &selection, rate).await.map(drop)
    }

    /// Returns the number of messages in resends that the relay of `destination` has not applied
    /// yet.
    async fn resends(&self, destination: &str) -> Result<u64, StoreError>;

    /// Cancels every resend that the relay of `destination` has not applied yet, and returns the
    /// number of their messages.
    async fn cancel_resends(&self, destination: &str) -> Result<u64, StoreError>;

    /// Like [`Operate::cancel_resends`], for these messages only.
    async fn take_back(&self, destination: &str, seqs: &[Seq]) -> Result<u64, StoreError>;

    /// Sends the retained unrouted messages of `topic` to each of `destinations`, and returns their
    /// number. They no longer count as unrouted.
    async fn resend_unrouted(
        &self,
        topic: &str,
        destinations: &[String],
    ) -> Result<u64, StoreError>;

    /// Clears the count of unrouted messages of `topic` without delivering them, and returns that
    /// count.
    async fn forget_unrouted(&self, topic: &str) -> Result<u64, StoreError>;
}

/// A destination and its leader.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Served {
    /// Its name.
    pub name: String,
    /// Its effective topic patterns.
    pub patterns: Vec<String>,
    /// It is paused.
    pub paused: bool,
    /// The live relay that leads it.
    pub led_by: Option<String>,
    /// How long no live relay has led it; `None` while one does.
    pub idle_seconds: Option<f64>,
}

/// What the removal of a destination discards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Removal {
    /// Messages after its cursor that it covers and has not sent.
    pub pending: u64,
    /// Messages that wait for another attempt, their time, or their key.
    pub waiting: u64,
    /// Dead messages that wait for an operator.
    pub dead: u64,
}

/// The end of a page of delivery records. The next page starts after it. Written `SEQ/DESTINATION`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExceptionCursor {
    /// The last row's seq.
    pub seq: Seq,
    /// The last record's destination, because several can have a record of one seq. `None`: after
    /// all of them.
    pub destination: Option<String>,
}

impl fmt::Display for ExceptionCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.destination {
            Some(destination) => write!(f, "{}/{destination}", self.seq),
            None => write!(f, "{}", self.seq),
        }
    }
}

impl FromStr for ExceptionCursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (seq, destination) = match text.split_once('/') {
            Some((seq, destination)) => (seq, Some(destination.to_owned())),
            None => (text, None),
        };
        let seq = seq.parse();
        let seq = seq.map_err(|_| format!("{text:?} is not a page position such as 123/orders"))?;
        Ok(Self { seq, destination })
    }
}

impl Serialize for ExceptionCursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_as_it_is_written() {
        for text in ["12/orders", "12"] {
            let cursor: ExceptionCursor = text.parse().expect("a cursor");
            assert_eq!(cursor.to_string(), text);
        }
        let wrong = "orders/12".parse::<ExceptionCursor>();
        assert!(wrong.expect_err("no seq").contains("\"orders/12\""));
    }
}
