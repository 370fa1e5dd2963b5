//! The one implementation of repairs, at destinations and at consumers.
//!
//! [`failures`](crate::failures), [`dead`](crate::dead) and [`letters`](crate::letters) translate
//! their arguments and results to and from it:
//!
//! - `select`: which failures a filter matches. `cause`: how they are grouped.
//! - `destination`: the requests to a relay, and the wait for it. `watch`: what became of each.
//! - `detail`: what the audit log records.
//!
//! A consumer's messages are changed by [`letters::redrive`](crate::letters::redrive) and the
//! inbox's own functions.

pub(crate) mod cause;
pub(crate) mod destination;
pub(crate) mod detail;
pub(crate) mod select;
pub(crate) mod watch;

use std::time::Duration;

use outbox_core::{Headers, MessageDetail};
use uuid::Uuid;

use crate::dead::edit::Patch;

/// What to do with failed messages.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Action {
    /// Send them again as they are.
    Resend,
    /// Patch their payload and headers, and send them again.
    Edit(Patch),
    /// Do not deliver them.
    Discard,
}

impl Action {
    /// Returns the patch of an edit.
    pub fn patch(&self) -> Option<&Patch> {
        match self {
            Self::Edit(patch) => Some(patch),
            _ => None,
        }
    }

    /// Returns `resend`, `edit` or `discard`.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Resend => "resend",
            Self::Edit(_) => "edit",
            Self::Discard => "discard",
        }
    }
}

/// How a repair runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Send one message first, and the others only if it succeeds. Default: `false`.
    pub try_first: bool,
    /// The most messages per second of a resend through the relay. Default: no limit.
    pub rate: Option<u32>,
    /// The longest wait without progress. Default: 5 minutes.
    pub timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            try_first: false,
            rate: None,
            timeout: Duration::from_secs(300),
        }
    }
}

/// What a repair would change.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Preview {
    /// How many messages it selects.
    pub messages: u64,
    /// How many of them may come after later messages of their keys.
    pub reordered: u64,
    /// For an edit: the first message before and after the patch.
    pub change: Option<(Content, Content)>,
}

/// The parts of a message that an edit can change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Content {
    /// The payload.
    pub payload: Vec<u8>,
    /// All headers.
    pub headers: Headers,
}

impl Content {
    /// Returns what `destination` would receive now.
    pub(crate) fn at(message: &MessageDetail, destination: &str) -> Self {
        match message.edits.iter().find(|e| e.destination == destination) {
            Some(edited) => Self::new(&edited.payload, &edited.headers),
            None => Self::new(&message.payload, &message.headers),
        }
    }

    pub(crate) fn new(payload: &[u8], headers: &Headers) -> Self {
        Self {
            payload: payload.to_vec(),
            headers: headers.clone(),
        }
    }
}

/// What became of the selected messages. The counts add up to [`Preview::messages`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repaired {
    /// Sent, republished or discarded.
    pub done: u64,
    /// Failed again.
    pub failed: u64,
    /// Still with the relay or the consumer when the repair stopped waiting.
    pub queued: u64,
    /// Not sent, because the repair stopped or another operator was faster.
    pub untouched: u64,
    /// The first message that failed, if it has an id, and its error.
    pub failure: Option<(Option<Uuid>, String)>,
}

impl Repaired {
    pub(crate) fn fail(&mut self, id: impl Into<Option<Uuid>>, error: &str) {
        self.failed += 1;
        if self.failure.is_none() {
            self.failure = Some((id.into(), error.to_owned()));
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.done += other.done;
        self.failed += other.failed;
        self.queued += other.queued;
        self.untouched += other.untouched;
        self.failure = self.failure.take().or(other.failure);
    }
}
