//! What an operator decides about destinations, resends, and messages that no destination covers.

use std::fmt;
use std::str::FromStr;

use async_trait::async_trait;
use serde::{Serialize, Serializer};

use crate::{DeliveryState, ExceptionRow, Selection, Seq, StoreError};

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

/// The decisions of an operator that change more than one message. Those about a destination take effect on
/// running relays with their next heart beat.
#[async_trait]
pub trait Operate: Send + Sync {
    /// Every destination of the store and who serves it, by name.
    async fn destinations(&self) -> Result<Vec<Served>, StoreError>;

    /// Pauses a destination, or lets it go on where it stands. It lasts until somebody decides otherwise: a
    /// relay that starts changes it only when its file has changed what it says about it.
    async fn pause(&self, destination: &str, paused: bool) -> Result<(), StoreError>;

    /// What [`Operate::remove`] would give up.
    async fn removal(&self, destination: &str) -> Result<Removal, StoreError>;

    /// Forgets a destination with its cursor, its rows and its routes. Messages stay in the log for the others.
    ///
    /// # Errors
    /// [`StoreError::Refused`] while a living relay leads it: that one would declare it again.
    async fn remove(&self, destination: &str) -> Result<(), StoreError>;

    /// Gives a destination another name; it goes on where it stands. The old name is refused from then on, so
    /// that a relay whose file still has it does not send everything again.
    ///
    /// # Errors
    /// [`StoreError::Refused`] while a living relay leads it, or when the new name is taken.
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

    /// How many messages `destination` is still to be sent again: those that its relay has not come to yet.
    async fn resends(&self, destination: &str) -> Result<u64, StoreError>;

    /// Takes back every resend of `destination` that its relay has not come to yet; answers how many messages they
    /// named.
    async fn cancel_resends(&self, destination: &str) -> Result<u64, StoreError>;

    /// Takes back the resends of these messages only, as far as the relay of `destination` has not come to them yet; answers
    /// how many they are.
    async fn take_back(&self, destination: &str, seqs: &[Seq]) -> Result<u64, StoreError>;

    /// Has each of `destinations` deliver the messages of `topic` that no route covered and that are still
    /// retained; answers how many they are. They no longer count as unrouted.
    async fn resend_unrouted(
        &self,
        topic: &str,
        destinations: &[String],
    ) -> Result<u64, StoreError>;

    /// Takes the unrouted messages of `topic` off the count, delivering none; answers how many they were.
    async fn forget_unrouted(&self, topic: &str) -> Result<u64, StoreError>;
}

/// Who serves a destination.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Served {
    /// Its name.
    pub name: String,
    /// Topic patterns in force.
    pub patterns: Vec<String>,
    /// It is paused.
    pub paused: bool,
    /// The living relay that leads it.
    pub led_by: Option<String>,
    /// For so long no living relay has led it; `None` while one does.
    pub idle_seconds: Option<f64>,
}

/// What goes with a destination that is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Removal {
    /// Messages behind its cursor that it covers and has not sent.
    pub pending: u64,
    /// Messages that wait for another attempt, their time, or their key.
    pub waiting: u64,
    /// Dead messages that nobody has decided about.
    pub dead: u64,
}

/// Where a page of delivery rows ended: the next one begins behind it. Written `SEQ/DESTINATION`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExceptionCursor {
    /// The last row's seq.
    pub seq: Seq,
    /// The last row's destination, for several may have a row of one seq; `None`: behind all of them.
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
