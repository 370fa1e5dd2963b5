//! The port through which operations reach the brokers of destinations.

use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{InboxAdmin, Source};

/// The brokers of the configured destinations. The caller implements this, because the store does
/// not hold the brokers' credentials.
#[async_trait]
pub trait Brokers: Send + Sync {
    /// Checks that a relay could publish to `destination` now. Writes nothing.
    async fn check(&self, destination: &str) -> Result<(), BrokerError>;

    /// Opens the records that the broker of `destination` holds now, for reading.
    async fn held(&self, destination: &str) -> Result<Arc<dyn Source>, BrokerError>;

    /// If `destination` delivers to a consumer's queue, opens that inbox and returns it with the
    /// consumer's name. By default none does.
    async fn inbox(
        &self,
        destination: &str,
    ) -> Result<Option<(Arc<dyn InboxAdmin>, String)>, BrokerError> {
        let _ = destination;
        Ok(None)
    }
}

/// Why a broker cannot be used. The text completes "failed to …" and contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BrokerError {
    /// The broker is unavailable. The same call may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The destination is not configured, or its configuration is wrong.
    #[error("{0}")]
    Misconfigured(String),
    /// [`Brokers::held`] failed so, but only because this kind of broker or this configuration
    /// cannot show the records. Consumers may then take the broker's place.
    #[doc(hidden)]
    #[error(transparent)]
    Unreadable(Box<BrokerError>),
}
