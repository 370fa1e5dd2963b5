//! The error of the tokio-postgres and Diesel modules.

use outbox_core::InvalidMessage;

/// Why a call failed. `E` is the driver's error type.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error<E> {
    /// An argument breaks a limit. Nothing was sent to the database, and the transaction is intact.
    #[error("invalid message: {0}")]
    Invalid(InvalidMessage),
    /// The connection is not in a transaction. Nothing was written.
    #[error(
        "the connection is not in a transaction, so this write would commit without yours. Hint: \
         call it inside `conn.transaction(…)`"
    )]
    NoTransaction,
    /// The outbox schema is missing, or the role lacks a privilege.
    #[error("{problem}. Hint: {hint}")]
    #[non_exhaustive]
    Setup {
        /// PostgreSQL's error message.
        problem: String,
        /// How to fix it.
        hint: &'static str,
        /// The driver's error.
        r#source: E,
    },
    /// Any other error of the driver, such as a serialization failure.
    #[error(transparent)]
    Database(E),
}

impl<E> From<InvalidMessage> for Error<E> {
    fn from(error: InvalidMessage) -> Self {
        Self::Invalid(error)
    }
}

pub(crate) const INSTALL_SCHEMA: &str = "run `outbox init`, or check the schema's name";
pub(crate) const GRANT_WRITER: &str = "run `grant outbox_writer to ROLE` for this role";
pub(crate) const GRANT_OPERATOR: &str = "run `grant outbox_operator to ROLE` for this role";
pub(crate) const GRANT_READER: &str = "run `grant outbox_reader to ROLE` for this role";
