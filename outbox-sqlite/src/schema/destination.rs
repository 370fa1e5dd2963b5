//! A destination's stored declaration.

use outbox_core::{Destination, StoreError};

use crate::error::corrupt;

/// Parses a destination as it was declared.
pub(crate) fn config(json: &str) -> Result<Destination, StoreError> {
    serde_json::from_str(json).map_err(|e| corrupt("destination", e))
}
