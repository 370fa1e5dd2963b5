//! Messages that an operator has edited.

use bytes::Bytes;
use chrono::{DateTime, Utc};

use crate::message::{Headers, InvalidMessage, Message, Seq, limits};

/// The payload and headers that a destination gets instead of a message's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    /// The message's position.
    pub seq: Seq,
    /// Its body.
    pub payload: Bytes,
    /// Its headers, all of them.
    pub headers: Headers,
}

impl Edit {
    /// Checks it against the limits of any message.
    ///
    /// # Errors
    /// What is out of bounds, with its size and the limit.
    pub fn validate(&self) -> Result<(), InvalidMessage> {
        self.validate_within(limits::PAYLOAD_BYTES_MAX)
    }

    /// Like [`Edit::validate`], for a store whose payload limit is `payload_max` bytes.
    ///
    /// # Errors
    /// What is out of bounds, with its size and the limit.
    pub fn validate_within(&self, payload_max: usize) -> Result<(), InvalidMessage> {
        let mut message = Message::bytes("t", self.payload.clone());
        message.headers = self.headers.clone();
        message.validate_within(payload_max)
    }
}

/// A stored [`Edit`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edited {
    /// The destination that gets it.
    pub destination: String,
    /// When it was edited last.
    pub at: DateTime<Utc>,
    /// The database login that edited it; `None` if the store has no logins.
    pub by: Option<String>,
    /// The body.
    pub payload: Bytes,
    /// The headers.
    pub headers: Headers,
    /// Its resend is requested, and the relay has not applied that request yet.
    pub waits: bool,
}
