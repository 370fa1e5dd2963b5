//! The options for prepared messages.

use std::fmt;
use std::sync::Arc;

use outbox_core::{PreparedStore, RetryPolicy};

use super::{HttpOptions, PreparedClient};

/// The listener, the clients and the checks of prepared messages.
#[derive(Clone)]
pub struct PreparedOptions {
    /// Where the messages are kept.
    pub store: Arc<dyn PreparedStore>,
    /// Where the API is served.
    pub http: HttpOptions,
    /// The clients that may prepare messages. Their names must be unique.
    pub clients: Vec<PreparedClient>,
    /// Most undecided messages of one client. Further ones are rejected.
    pub undecided_max: u64,
    /// The backoff between two checks of one message. After `max_attempts`, or at `max_age`, an
    /// alert fires, and the checks continue `max` apart.
    pub retry: RetryPolicy,
}

impl fmt::Debug for PreparedOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreparedOptions")
            .field("http", &self.http)
            .field("clients", &self.clients)
            .field("undecided_max", &self.undecided_max)
            .field("retry", &self.retry)
            .finish_non_exhaustive()
    }
}
