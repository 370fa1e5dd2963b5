//! Client errors. Texts complete "failed to …".

use std::io;
use std::time::Duration;

use crate::codec::ErrorCode;

/// Why a client's request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The connection failed or was dropped.
    #[error("reach the broker at {address}: {source}")]
    Unreachable {
        /// The broker's address.
        address: String,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The request timed out. The broker may or may not have executed it.
    #[error("get a response from the broker at {address}: timed out after {time:?}")]
    Silent {
        /// The broker's address.
        address: String,
        /// The timeout.
        time: Duration,
    },
    /// TLS failed, because of a certificate, a key or the host name.
    #[error("encrypt the connection to {address}: {reason}")]
    Tls {
        /// The broker's address.
        address: String,
        /// The reason.
        reason: String,
    },
    /// Authentication failed.
    #[error("log in at {address} as {user:?}: {reason}")]
    Login {
        /// The broker's address.
        address: String,
        /// The user name.
        user: String,
        /// The reason.
        reason: String,
    },
    /// The response is malformed, or the server is incompatible.
    #[error("talk to the broker at {address}: {reason}")]
    Protocol {
        /// The broker's address.
        address: String,
        /// What is wrong.
        reason: String,
    },
    /// The broker returned an error.
    #[error("{what}: {reason}")]
    Refused {
        /// The attempted operation.
        what: String,
        /// Kafka's error code.
        code: i16,
        /// The error message.
        reason: String,
    },
    /// There is no such topic, partition or group.
    #[error("{what}: it does not exist")]
    NotFound {
        /// The attempted operation.
        what: String,
    },
}

impl ClientError {
    /// Builds an error from a Kafka error code. `what` completes "failed to …".
    pub fn refused(what: &str, code: i16) -> Self {
        let refused = Self::check(what, code, None).err();
        refused.unwrap_or_else(|| Self::Refused {
            what: what.to_owned(),
            code,
            reason: "the broker gave no reason".to_owned(),
        })
    }

    /// Converts a response's error code and message into a result.
    pub(super) fn check(what: &str, code: i16, message: Option<&str>) -> Result<(), Self> {
        if code == crate::codec::NO_ERROR {
            return Ok(());
        }
        let what = what.to_owned();
        match ErrorCode::try_from_code(code) {
            Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound) => {
                Err(Self::NotFound { what })
            }
            known => {
                // Some messages already start with `what`.
                let reported = message.map(|text| {
                    let rest = text.strip_prefix(what.as_str());
                    rest.and_then(|rest| rest.strip_prefix(": "))
                        .unwrap_or(text)
                });
                let reported = reported.filter(|text| !text.is_empty()).map(str::to_owned);
                let reason = reported.unwrap_or_else(|| match known {
                    Some(
                        ErrorCode::TopicAuthorizationFailed
                        | ErrorCode::GroupAuthorizationFailed
                        | ErrorCode::ClusterAuthorizationFailed,
                    ) => {
                        "this user lacks the permission. Hint: add a [[broker.allow]] rule, or an \
                         ACL with Kafka's tools"
                            .to_owned()
                    }
                    Some(ErrorCode::NonEmptyGroup) => {
                        "it has active members. Hint: stop them first".to_owned()
                    }
                    Some(error) => error.to_string(),
                    None => format!("error {code}"),
                });
                Err(Self::Refused { what, code, reason })
            }
        }
    }
}
