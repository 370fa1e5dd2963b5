//! Why a comparison could not be made.

use std::io;

use chrono::{DateTime, Utc};
use outbox_core::{LedgerError, StoreError};

/// Why nothing could be compared. Completes "failed to …".
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// The window holds nothing that could be compared.
    #[error("compare what was committed from {since} to {until}: {problem}")]
    Window {
        /// Its start.
        since: DateTime<Utc>,
        /// Its end.
        until: DateTime<Utc>,
        /// What is wrong with it.
        problem: String,
    },
    /// The outbox cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A ledger cannot be read.
    #[error("read {name}: {error}")]
    Ledger {
        /// Which one.
        name: String,
        /// Why.
        error: LedgerError,
    },
    /// The external sort failed to use its temporary file.
    #[error(
        "sort messages in {folder}: {0}. Hint: set TMPDIR to a directory with 100 bytes free per \
         message",
        folder = std::env::temp_dir().display()
    )]
    Disk(#[from] io::Error),
}

pub(crate) fn unreadable(name: &str, error: LedgerError) -> ReconcileError {
    let name = name.to_owned();
    ReconcileError::Ledger { name, error }
}
