//! A small Kafka client for publishing and admin requests.
//!
//! - `cluster`: metadata, and which broker gets a request; `leaders`: which metadata is newer.
//! - `node`: one broker. Its connections are opened and renewed in the background.
//! - `checkout`: a connection during a request, which is watched for silence.
//! - `dialer`, `tls`, `sasl`: how a connection is opened.
//! - `connection`: framing and version negotiation.

mod checkout;
mod cluster;
mod connection;
mod dialer;
mod leaders;
mod node;
mod sasl;
pub(crate) mod tls;

use proto_kafka::ResponseError;
use proto_kafka::messages::TopicName;
use proto_kafka::protocol::StrBytes;

pub(crate) use checkout::Checkout;
pub(crate) use cluster::{Cluster, NodeId, Topic};
pub(crate) use dialer::Dialer;
use node::Node;
pub(crate) use sasl::Login;

/// The `client.id`, to which quotas can apply.
pub(crate) const CLIENT_ID: &str = "outbox";

/// Why a request got no response.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The broker cannot be reached, rejects the login, or is silent.
    #[error("{0}")]
    Unavailable(String),
    /// The connection ended during the request.
    #[error("{0}")]
    Dropped(String),
    /// The broker has no version of the request that this client can use.
    #[error("{0}")]
    Unsupported(String),
}

impl Error {
    pub fn unlisted(id: NodeId) -> Self {
        Self::Unavailable(format!("the cluster does not list broker {id}"))
    }
}

/// Converts the error code of a response.
pub(crate) fn result(code: i16) -> Result<(), ResponseError> {
    ResponseError::try_from_code(code).map_or(Ok(()), Err)
}

/// Returns an error's name, with the broker's explanation if it gave one.
pub(crate) fn describe(error: ResponseError, message: Option<&str>) -> String {
    match message.filter(|message| !message.is_empty()) {
        Some(message) => format!("{error}: {message}"),
        None => error.to_string(),
    }
}

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}
