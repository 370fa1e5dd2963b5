//! Messages that an operator has mended.

use bytes::Bytes;
use chrono::{DateTime, Utc};

use crate::{Headers, InvalidMessage, Message, Seq, limits};

/// What a destination is to be sent in place of a message's own payload and headers.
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

/// The same, as it is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edited {
    /// The destination that is sent it.
    pub destination: String,
    /// When it was edited last.
    pub at: DateTime<Utc>,
    /// By whom, as the database knows it; `None` where a store has no logins.
    pub by: Option<String>,
    /// The body.
    pub payload: Bytes,
    /// The headers.
    pub headers: Headers,
    /// It is to be sent so, and its relay has not come to that yet.
    pub waits: bool,
}
