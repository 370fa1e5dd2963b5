//! How long a migration waits for a table lock. Writers queue behind the request, so each attempt
//! is short, and writers run between two attempts.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The first attempt's `lock_timeout`. It doubles after each failed attempt.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// The longest `lock_timeout`. With the migration's own work it keeps a writer's stall under 1 s.
const TIMEOUT_MAX: Duration = Duration::from_millis(400);

const PAUSE: Duration = Duration::from_millis(500);

/// The attempts of one migration to get its locks.
pub(crate) struct LockWait {
    timeout: Duration,
    last_attempt: Instant,
}

impl LockWait {
    /// Allows attempts to start for `limit` from now.
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            timeout: TIMEOUT_MIN,
            last_attempt: Instant::now() + limit,
        }
    }

    /// Returns the statement that sets this attempt's timeout.
    pub(crate) fn statement(&self) -> String {
        format!("set local lock_timeout = {};\n", self.timeout.as_millis())
    }

    /// Returns whether no attempt has failed yet.
    pub(crate) fn is_first(&self) -> bool {
        self.timeout == TIMEOUT_MIN
    }

    /// Pauses after a failed attempt. Returns false, at once, when the time limit has passed.
    pub(crate) async fn retry(&mut self) -> bool {
        if Instant::now() >= self.last_attempt {
            return false;
        }
        self.timeout = TIMEOUT_MAX.min(self.timeout * 2);
        sleep(PAUSE).await;
        true
    }
}

/// Returns whether a statement failed because it did not get a lock.
pub(crate) fn is_lock_timeout(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.as_deref() == Some("55P03")
}
