//! Why a broker does not start, and why a connection ends. Texts complete "failed to …".

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use outbox_log_broker::OpenError;

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The listener is reachable from other machines, and clients are not authenticated.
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
    /// The users, rules or certificates are invalid.
    #[error("start the broker: {0}")]
    Security(#[from] crate::security::options::SecurityError),
    /// The listener has a wildcard address, and no advertised address is set.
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
        /// The minimum.
        min: usize,
        /// The maximum.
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
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The address could not be bound.
    #[error("start the broker: listen on {addr}: {source}")]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

/// Why the broker closed a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    /// The request is malformed.
    #[error(transparent)]
    Codec(#[from] crate::codec::CodecError),
    /// The API key is not supported.
    #[error("the request has API key {key}, which is not supported")]
    UnknownApi { key: i16 },
    /// The API version is not supported.
    #[error("{api} is supported in versions {min} to {max}, but the request has version {version}")]
    UnknownVersion {
        api: &'static str,
        version: i16,
        min: i16,
        max: i16,
    },
    /// The client must authenticate first.
    #[error(
        "the client sent {api} before it logged in. Hint: in the client, set security.protocol = \
         SASL_SSL (or SASL_PLAINTEXT) with a mechanism, user and password"
    )]
    NotLoggedIn { api: &'static str },
    /// The user was removed, authentication was enabled, or a CA is no longer trusted.
    #[error("the client's authentication is no longer valid: it must log in again")]
    NoLongerKnown,
    /// A request with `acks=0` failed. Closing the connection is the only way to report that.
    #[error("a Produce request with acks=0 failed: {0}")]
    Unanswered(String),
    /// The client does not use TLS, uses an incompatible version, or lacks a valid certificate.
    #[error("no encrypted connection: {}", crate::security::explain_tls(.0))]
    Tls(#[source] io::Error),
    /// The client's certificate does not name a user.
    #[error(transparent)]
    NoCommonName(#[from] crate::security::NoCommonName),
    /// The user has reached the per-user connection limit.
    #[error("this user has {0} connections, which is the most that one may have")]
    TooMany(usize),
    /// Authentication timed out.
    #[error("the client did not log in within {0:?}")]
    LoginStalled(Duration),
    /// The client sent too many requests without authenticating.
    #[error("the client did not log in within {0} requests")]
    NoLogin(usize),
    /// The connection was still pending, and another client needed its slot.
    #[error("this unauthenticated or unused connection was evicted to admit another client")]
    Evicted,
    /// The broker is stopping before it has accepted the current request.
    #[error("the broker is shutting down")]
    Stopping,
    /// The client disconnected while throttled.
    #[error(
        "the client disconnected while throttled by its user's producer_byte_rate, so its records \
         were not stored. Hint: write less, or raise the quota"
    )]
    GaveUpOnQuota,
    /// An unprivileged client disconnected while its request was queued.
    #[error(
        "the client disconnected while queued after other requests of its user, which has no \
         permissions"
    )]
    LeftQueue,
    /// The request did not arrive in time.
    #[error("a request was still incomplete after {0:?}")]
    ReceiveStalled(Duration),
    /// The client did not read the response in time.
    #[error("the client did not read a response within {0:?}")]
    SendStalled(Duration),
    /// The user has too many bytes of unread responses.
    #[error("this user exceeded the per-user limit of {0} bytes of unread responses")]
    Unread(usize),
    /// A network error.
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl ConnectionError {
    /// Whether the error needs no warning, because it happens to well-behaved clients or in bulk.
    pub fn is_usual(&self) -> bool {
        matches!(
            self,
            Self::Io(_) | Self::Evicted | Self::LeftQueue | Self::Stopping
        )
    }
}
