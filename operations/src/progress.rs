//! Progress of long operations.

use serde::Serialize;

/// Receives [`Progress`] on the operation's own task, so it must not block. Pass `&|_| {}` to
/// ignore progress.
pub type OnProgress<'a> = &'a (dyn Fn(Progress) + Sync);

/// How far an operation is in its current stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Progress {
    /// What the operation is doing.
    pub stage: Stage,
    /// Messages processed in this stage.
    pub done: u64,
    /// Messages expected in this stage. For [`Stage::ReadingLedger`] this is an estimate, which
    /// `done` can exceed.
    pub total: u64,
}

/// A part of an operation that reports progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Stage {
    /// Checking that a patch applies to every message.
    Checking,
    /// Storing edited messages.
    Editing,
    /// Waiting for the relay to deliver resent messages.
    Sending,
    /// Publishing a consumer's dead letters.
    Redriving,
    /// Reading the committed messages for a reconciliation.
    ReadingOutbox,
    /// Reading a ledger for a reconciliation. The count restarts for each ledger.
    ReadingLedger,
    /// Waiting for the first message of a trial.
    Trying,
    /// Waiting for consumers to apply resent messages.
    #[doc(hidden)]
    Applying,
}

impl Stage {
    pub(crate) fn at(self, done: u64, total: u64) -> Progress {
        Progress {
            stage: self,
            done,
            total,
        }
    }
}
