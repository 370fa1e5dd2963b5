//! The requests of relays and consumers: publish, fetch, offsets and group membership.
//!
//! All of them are safe to retry, so the client reconnects transparently when the broker has closed
//! the connection.

mod fetch;
mod membership;
mod publish;
mod topics;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;

use super::ClientError;
use super::connection::Connection;
use super::options::ClientOptions;
use crate::codec::Request;

pub use fetch::{FetchWish, FetchedRange};
pub use membership::{Assignment, JoinOptions, Member, Partition};
pub use publish::{PublishAnswer, PublishRefusal};
pub use topics::TopicPartitions;

/// One connection to one broker, opened on first use and reopened when it is lost.
///
/// Concurrent calls are serialized, so use a separate client for long polls.
pub struct Client {
    options: ClientOptions,
    connection: Mutex<Option<Connection>>,
    /// See [`Client::repeats`].
    repeats: AtomicU64,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let address = &self.options.address;
        f.debug_struct("Client")
            .field("address", address)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// A client that has not connected yet.
    pub fn new(options: ClientOptions) -> Self {
        Self {
            options,
            connection: Mutex::new(None),
            repeats: AtomicU64::new(0),
        }
    }

    /// The number of requests resent because the connection dropped before the response. The broker
    /// may have executed them twice.
    pub fn repeats(&self) -> u64 {
        self.repeats.load(Ordering::Relaxed)
    }

    /// Host and port of the broker.
    pub fn address(&self) -> &str {
        &self.options.address
    }

    /// Sends a request and waits for its response. `wait` extends the timeout for a request that
    /// the broker may delay.
    ///
    /// Cancellation drops the connection. The broker may or may not have executed the request.
    async fn call<R: Request>(
        &self,
        version: i16,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response, ClientError> {
        let mut slot = self.connection.lock().await;
        loop {
            let (mut connection, is_new) = self.take(&mut slot).await?;
            match connection.call_for(version, request, wait).await {
                Ok(answer) => {
                    *slot = Some(connection);
                    return Ok(answer);
                }
                // The reused connection was closed by an idle timeout or a broker restart.
                // Reconnect.
                Err(ClientError::Unreachable { .. }) if !is_new => {
                    self.repeats.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns whether the broker serves this version of a request. Connects if necessary.
    async fn serves<R: Request>(&self, version: i16) -> Result<bool, ClientError> {
        let mut slot = self.connection.lock().await;
        let (connection, _) = self.take(&mut slot).await?;
        Ok(slot.insert(connection).serves::<R>(version))
    }

    /// Returns the connection, and whether it is new. It is removed from `slot` so that a cancelled
    /// call cannot leave its response for the next call to read.
    async fn take(&self, slot: &mut Option<Connection>) -> Result<(Connection, bool), ClientError> {
        Ok(match slot.take() {
            Some(connection) => (connection, false),
            None => (Connection::open(&self.options).await?, true),
        })
    }

    /// Returns the error for a malformed response.
    fn protocol_error(&self, reason: &dyn std::fmt::Display) -> ClientError {
        ClientError::Protocol {
            address: self.options.address.clone(),
            reason: reason.to_string(),
        }
    }
}

impl ClientError {
    /// Kafka's error code, if the broker returned one.
    pub fn code(&self) -> Option<i16> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }
}
