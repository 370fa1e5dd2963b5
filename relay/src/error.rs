//! Why a relay could not run.

use outbox_core::StoreError;

/// Why [`crate::Relay::run`] ended without having been asked to. Completes "failed to …".
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RelayError {
    /// The store rejects the relay. The text has a hint.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Health and metrics, or prepared messages, cannot be served.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// An option is invalid.
    #[error("start the relay: {field} is {value}, {rule}")]
    Option {
        /// The option.
        field: &'static str,
        /// Its value.
        value: String,
        /// What it must be.
        rule: &'static str,
    },
    /// A broker or an option does not fit what the relay has found. The text has a hint.
    #[error("{0}")]
    Unfit(String),
    /// A new destination looks like a stored one under another name, so it would send every
    /// retained message again.
    #[error(
        "start destination {new:?}: it is new, and {old:?}, which has the same topics, is no \
         longer in the configuration. Hint: if it was renamed, restore the name {old:?} or run \
         `outbox destination rename {old} {new}` to keep its cursor. Otherwise set `start = \
         \"beginning\"` to send all retained messages, or `start = \"end\"` to send only new ones"
    )]
    Renamed {
        /// The name in the store.
        old: String,
        /// The name that was to be declared.
        new: String,
    },
}

/// Why a port cannot be served.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// The address is not a loopback address, and `allow_remote` is not set.
    #[error(
        "listen on {addr}: it is not a loopback address, and /metrics and /readyz have no \
         authentication. Hint: use 127.0.0.1, or allow the address explicitly"
    )]
    NotLoopback {
        /// The address.
        addr: std::net::SocketAddr,
    },
    /// The same, for a port at which clients send tokens.
    #[error(
        "listen on {addr}: it is not a loopback address, so clients' tokens would cross the \
         network unencrypted. Hint: use 127.0.0.1 behind a TLS proxy, or allow the address \
         explicitly"
    )]
    InTheClear {
        /// The address.
        addr: std::net::SocketAddr,
    },
    /// The address could not be bound.
    #[error("listen on {addr}: {}", r#source)]
    Listen {
        /// The address.
        addr: std::net::SocketAddr,
        /// The operating system's error.
        r#source: std::io::Error,
    },
}
