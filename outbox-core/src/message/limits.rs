//! Every bound of the message model, with what it costs to raise it.
//!
//! The SQL functions and the SQLite store enforce the same numbers; a test checks that they agree.

pub use commitsend_lite::limits::*;

use crate::message::StoreError;

/// Checks that a store can have a payload limit of `bytes`.
///
/// # Errors
/// [`StoreError::Refused`] if it is below [`PAYLOAD_BYTES_MAX`] or above [`PAYLOAD_BYTES_CEILING`].
pub fn check_payload_limit(bytes: usize) -> Result<(), StoreError> {
    if (PAYLOAD_BYTES_MAX..=PAYLOAD_BYTES_CEILING).contains(&bytes) {
        return Ok(());
    }
    Err(StoreError::Refused {
        problem: format!("a payload limit of {bytes} bytes is out of range"),
        cure: format!("give {PAYLOAD_BYTES_MAX} (1 MiB) to {PAYLOAD_BYTES_CEILING} (16 MiB)"),
    })
}

/// Most topic patterns of one destination.
pub const PATTERNS_MAX: usize = 64;

/// Default number of messages in a page. Larger pages spread the cost of a round trip and of the
/// broker's sync over more messages, and take more memory.
pub const PAGE_ROWS: usize = 8_192;

/// Default size of a page's payloads, in bytes (8 MiB): the relay's memory for each destination
/// is at most three such pages (one read ahead, one in flight, one being settled). A larger
/// message is a page by itself.
pub const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Most messages of a page that may be configured: bounds [`UNSETTLED_MAX`].
pub const PAGE_ROWS_MAX: usize = 16_384;

/// Messages of one destination that may be published and not yet settled, so that the next leader
/// publishes them again. A relay keeps to it, and a broker that drops duplicates remembers at least
/// this many.
pub const UNSETTLED_MAX: usize = 65_536;

/// Parked rows of one key after which the key becomes one marker `(key, from_seq)` whose followers
/// are re-read from the message table: one poisoned key must not fill the delivery table.
pub const PARKED_ROWS_PER_KEY_MAX: usize = 1_000;

/// Longest error text kept with a delivery, in bytes. Longer texts are cut at a char boundary.
pub const ERROR_TEXT_BYTES_MAX: usize = 1_024;

/// Most messages in one request row. A leader applies a row in one settlement.
pub const REQUEST_MESSAGES_MAX: usize = 1_000;

/// Delivery records in one page when the caller sets no limit.
pub const EXCEPTIONS_DEFAULT: usize = 100;

/// Most delivery records in one page: about 4 MB with the longest error texts.
pub const EXCEPTIONS_MAX: usize = 2_000;

const _: () = assert!(
    PAYLOAD_BYTES_MAX <= PAGE_BYTES_MAX,
    "a page must hold any message of the default limit"
);
const _: () = assert!(HEADERS_BYTES_MAX < PAYLOAD_BYTES_MAX);
