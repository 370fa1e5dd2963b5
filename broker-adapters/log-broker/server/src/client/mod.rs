//! A small client for the rest of the project: it looks at a broker over the network, changes what an
//! operator wants changed, and publishes to and consumes from it. It works against a broker that is
//! one node.
//!
//! - [`Admin`]: topics ([`topics`]), consumer groups ([`groups`]) and which of them are behind (`backlog`),
//!   publishers ([`publishers`]).
//! - [`Client`]: what relays and consumers ask of a broker ([`data`]).
//! - [`ClientOptions`]: where to connect, and as whom.
//! - `connection`: requests and answers, one at a time.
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
    /// Connects, and logs in if the options say as whom.
    ///
    /// # Errors
    /// When nobody answers at the address, or it does not let this client in.
    pub async fn connect(options: &ClientOptions) -> Result<Self, ClientError> {
        let connection = Connection::open(options).await?;
        Ok(Self { connection })
    }

    /// What the broker says of the one thing that it was asked for. That it says nothing does not mean
    /// that it was done.
    fn said<T>(&self, what: &str, answers: Vec<T>) -> Result<T, ClientError> {
        let nothing = || {
            self.connection
                .confused(format!("{what}: the response is empty"))
        };
        answers.into_iter().next().ok_or_else(nothing)
    }
}

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin").finish_non_exhaustive()
    }
}
