//! A small Kafka client for the rest of the project. It administers a single-node broker, publishes
//! to it and consumes from it.
//!
//! - [`Admin`]: manages [`topics`], consumer [`groups`] and [`publishers`], and reports lag
//!   (`backlog`).
//! - [`Client`]: the requests of relays and consumers ([`data`]).
//! - [`ClientOptions`]: the address, TLS and credentials.
//! - `connection`: sends one request at a time.
//! - `login`: the client's side of SASL.

pub mod data;
pub mod groups;
pub mod options;
pub mod publishers;
pub mod topics;

mod backlog;
mod connection;
mod error;
mod login;

pub use backlog::{Backlog, Unread};
pub use data::{
    Assignment, Client, FetchWish, FetchedRange, JoinOptions, Member, Partition, PublishAnswer,
    PublishRefusal, TopicPartitions,
};
pub use error::ClientError;
pub use groups::{
    GroupDetail, GroupMember, GroupOffset, GroupSummary, OffsetReset, PartitionOffsets, ResetTo,
};
pub use options::{ClientCertificate, ClientLogin, ClientOptions, ClientTls};
pub use publishers::PublisherSummary;
pub use topics::{ConfigEntry, PartitionDetail, TopicDetail, TopicSummary};

use connection::Connection;

/// A connection for an operator's requests.
pub struct Admin {
    connection: Connection,
}

impl Admin {
    /// Connects, and authenticates if `options` has credentials.
    ///
    /// # Errors
    /// When the broker is unreachable or rejects the client.
    pub async fn connect(options: &ClientOptions) -> Result<Self, ClientError> {
        let connection = Connection::open(options).await?;
        Ok(Self { connection })
    }

    /// Returns the result of a single-item request. An empty response is an error, because it does
    /// not prove success.
    fn single_result<T>(&self, what: &str, answers: Vec<T>) -> Result<T, ClientError> {
        let nothing = || {
            self.connection
                .protocol_error(format!("{what}: the response is empty"))
        };
        answers.into_iter().next().ok_or_else(nothing)
    }
}

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin").finish_non_exhaustive()
    }
}
