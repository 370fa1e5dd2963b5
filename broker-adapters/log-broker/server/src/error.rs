//! Why a broker does not start, and why a connection ends. Texts complete "failed to …".

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use outbox_log_broker::OpenError;

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The address can be reached from outside, and nobody is asked who they are.
    #[error(
        "start the broker: {addr} is reachable from other machines and clients are not \
         authenticated, so anyone could read, write and delete every topic. Hint: listen on \
         127.0.0.1, configure users, or require client certificates with client_ca. If the \
         network itself is private, set allow_anonymous_network = true"
    )]
    Anonymous {
        /// The address.
        addr: SocketAddr,
    },
    /// Users, rules or certificates are of no use.
    #[error("start the broker: {0}")]
    Security(#[from] crate::security::options::SecurityError),
    /// Clients cannot be told where to connect.
    #[error(
        "start the broker: {addr} is a wildcard address, which cannot be advertised to clients. \
         Hint: set advertise to the host and port that clients connect to"
    )]
    NotAdvertised {
        /// The address.
        addr: SocketAddr,
    },
    /// An option is out of bounds.
    #[error("start the broker: {option} is {value}, but must be {min} to {max}")]
    Option {
        /// The option.
        option: &'static str,
        /// Its value.
        value: usize,
        /// The least.
        min: usize,
        /// The most.
        max: usize,
    },
    /// The log could not be opened.
    #[error("start the broker: {0}")]
    Log(#[from] OpenError),
    /// The audit log could not be opened.
    #[error("start the broker: open the audit log {path}: {source}")]
    Audit {
        /// The file.
        path: std::path::PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// The address could not be listened at.
    #[error("start the broker: listen on {addr}: {source}")]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// What the system said.
        #[source]
        source: io::Error,
    },
}

/// Why a connection was closed by this side.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    /// The bytes are no request.
    #[error(transparent)]
    Codec(#[from] crate::codec::CodecError),
    /// The request is not served.
    #[error("the request has API key {key}, which is not supported")]
    UnknownApi { key: i16 },
    /// The request is served in other versions.
    #[error("{api} is supported in versions {min} to {max}, but the request has version {version}")]
    UnknownVersion {
        api: &'static str,
        version: i16,
        min: i16,
        max: i16,
    },
    /// The client must say who it is first.
    #[error(
        "the client sent {api} before it logged in. Hint: in the client, set security.protocol = \
         SASL_SSL (or SASL_PLAINTEXT) with a mechanism, user and password"
    )]
    NotLoggedIn { api: &'static str },
    /// The user was removed, users were configured since, or an authority is no longer trusted.
    #[error("the client's authentication is no longer valid: it must log in again")]
    NoLongerKnown,
    /// A request without an answer failed: this is the only way to say so.
    #[error("a Produce request with acks=0 failed: {0}")]
    Unanswered(String),
    /// The client speaks no TLS, or another one, or has not the certificate that it needs.
    #[error("no encrypted connection: {}", crate::security::tls_told(.0))]
    Tls(#[source] io::Error),
    /// The client's certificate must say who it is.
    #[error(transparent)]
    Nameless(#[from] crate::security::Nameless),
    /// The user has as many connections as one may have.
    #[error("this user has {0} connections, which is the most that one may have")]
    TooMany(usize),
    /// The client has not said who it is in time.
    #[error("the client did not log in within {0:?}")]
    LoginStalled(Duration),
    /// The client asks and asks, and does not say who it is.
    #[error("the client did not log in within {0} requests")]
    NoLogin(usize),
    /// It has asked for nothing so far, and somebody else needs its connection.
    #[error("this unauthenticated or unused connection was evicted to admit another client")]
    GaveWay,
    /// The broker stops while a request arrives that it would not take.
    #[error("the broker is shutting down")]
    Stopping,
    /// The client did not wait for its user's quota.
    #[error(
        "the client disconnected while throttled by its user's producer_byte_rate, so its records \
         were not stored. Hint: write less, or raise the quota"
    )]
    GaveUpOnQuota,
    /// The client did not wait to be refused.
    #[error(
        "the client disconnected while queued after other requests of its user, which has no \
         permissions"
    )]
    LeftLine,
    /// The request did not arrive in time.
    #[error("a request was still incomplete after {0:?}")]
    ReceiveStalled(Duration),
    /// The answer was not taken.
    #[error("the client did not read a response within {0:?}")]
    SendStalled(Duration),
    /// The client asks for much, and does not read it.
    #[error("this user exceeded the per-user limit of {0} bytes of unread responses")]
    Unread(usize),
    /// The network said no.
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl ConnectionError {
    /// Whether this happens to honest clients, or in great numbers: it is not worth a warning.
    pub fn is_usual(&self) -> bool {
        matches!(
            self,
            Self::Io(_) | Self::GaveWay | Self::LeftLine | Self::Stopping
        )
    }
}
