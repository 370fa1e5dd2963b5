//! Enqueue once: a key that admits one message of a topic within a time window.

use std::time::Duration;

use crate::checks::{check_span, text};
use crate::{limits, InvalidMessage};

const WINDOW_DAYS_MAX: u64 = 366;

/// The first enqueue with this key stores its message. Later ones for the same topic store nothing
/// and get that message's id, until the first one's window has ended.
///
/// ```
/// # use commitsend_lite::{Dedup, Driver, Message, Outbox, OutboxError};
/// # async fn welcome(tx: impl Driver, message: Message) -> Result<(), OutboxError> {
/// let once_a_day = Dedup::new("welcome-42", std::time::Duration::from_secs(86_400));
/// Outbox::default().enqueue_once(tx, message, &once_a_day).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Dedup {
    /// 1 to 512 bytes. It is independent of the message's key. A store keeps only its hash.
    pub key: String,
    /// 1 ms to 366 days, by the store's clock. A duplicate does not extend it.
    pub window: Duration,
}

impl Dedup {
    /// Returns a key with its window.
    pub fn new(key: impl ToString, window: Duration) -> Self {
        Self {
            key: key.to_string(),
            window,
        }
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// The argument that is invalid, with its value or size.
    pub fn validate(&self) -> Result<(), InvalidMessage> {
        text("dedup_key", &self.key, limits::KEY_BYTES_MAX)?;
        check_span(
            "dedup_window",
            self.window,
            Duration::from_millis(1),
            WINDOW_DAYS_MAX,
        )
    }
}
