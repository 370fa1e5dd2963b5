//! What a consumer needs from a driver to receive PostgreSQL's wake-up notifications.

use crate::Reply;

/// A relay notifies this channel after it has appended to a consumer's queue.
pub const INBOX_CHANNEL: &str = "outbox_inbox";

/// The payload that proves that a connection receives notifications.
pub const PROBE: &str = "probe";

/// Returns the payload of such a notification.
pub fn inbox_payload(schema: &str, consumer: &str) -> String {
    format!("{schema} {consumer}")
}

/// A pool whose settings can open a connection that listens.
pub trait Listen: Send + Sync {
    /// Returns a number that only this pool's clones share, for as long as one of them exists.
    fn pool_id(&self) -> usize;

    /// Listens to [`INBOX_CHANNEL`] on a new connection outside the pool. Returns `None` if that
    /// leads to a pooler.
    fn listen(&self) -> Reply<'_, Option<Box<dyn Notifications>>>;

    /// Listens whatever the connection leads to, and sends a notification with the payload
    /// [`PROBE`] from a second one. Returns `None` if the driver cannot do that.
    fn listen_and_probe(&self) -> Reply<'_, Option<Box<dyn Notifications>>> {
        Box::pin(async { Ok(None) })
    }
}

/// A connection that listens. It never reconnects, and dropping it closes it.
pub trait Notifications: Send {
    /// Returns the next payload. Cancel-safe.
    fn receive(&mut self) -> Reply<'_, String>;

    /// Makes one round trip, after which it listens to [`INBOX_CHANNEL`].
    fn ping(&mut self) -> Reply<'_, ()>;

    /// Returns how many more connections the limits of the role, the database and the server allow.
    fn spare_connections(&mut self) -> Reply<'_, i64> {
        Box::pin(async { Ok(i64::MAX) })
    }
}
