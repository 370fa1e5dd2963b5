//! The timeout of a call to the store.

use std::time::Duration;

use outbox_core::StoreError;

/// Runs a store call with the timeout `limit`. After a timeout, the caller must drop its session.
pub(crate) async fn bounded_by<T>(
    limit: Duration,
    what: &'static str,
    call: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    match tokio::time::timeout(limit, call).await {
        Ok(answer) => answer,
        Err(_) => Err(StoreError::Outage(
            format!("`{what}` timed out after {limit:?}").into(),
        )),
    }
}
