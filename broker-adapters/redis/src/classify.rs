//! Classifies the server's errors by scope.

use redis::ServerError;

/// The scope of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// The server takes nothing, or is no longer the one to ask.
    Server,
    /// This stream takes nothing.
    Stream,
    /// This stream has moved to another server of the cluster.
    Moved,
    /// The scope is unknown, so the message may be the cause.
    Message,
}

/// Classifies by the error's leading code, because its text differs between versions.
pub(crate) fn extent(error: &ServerError) -> Extent {
    extent_of(error.code(), error.details())
}

/// The same for an error that has its code and its text in some other type.
pub(crate) fn extent_of(code: &str, details: Option<&str>) -> Extent {
    let says = |part| details.is_some_and(|text| text.contains(part));
    match code {
        // Full memory, a replica, still loading, a disk that failed, too few replicas, a cluster
        // without a majority, a script that does not end, a login that was revoked.
        "OOM" | "READONLY" | "LOADING" | "MISCONF" | "NOREPLICAS" | "MASTERDOWN"
        | "CLUSTERDOWN" | "BUSY" | "UNKILLABLE" | "NOAUTH" | "WRONGPASS" | "DENIED" => {
            Extent::Server
        }
        // Redis returns this for a large command from an unauthenticated client.
        "ERR" if says("unauthenticated") => Extent::Server,
        "ERR" if says("unknown command") || says("max number of clients") => Extent::Server,
        "ERR" if says("exhausted the last possible ID") => Extent::Stream,
        "NOPERM" | "WRONGTYPE" => Extent::Stream,
        "MOVED" | "ASK" | "TRYAGAIN" => Extent::Moved,
        _ => Extent::Message,
    }
}

/// Whether `WAIT` or `WAITAOF` failed because of the server's version, settings or ACL. Any other
/// error, such as that of a server that is loading or is a replica, ends without a user's action.
pub(crate) fn is_unsupported(error: &ServerError) -> bool {
    let says = |part| error.details().is_some_and(|text| text.contains(part));
    error.code() == "NOPERM" || says("unknown command") || says("appendonly is disabled")
}

/// The server's error text.
pub(crate) fn error_text(error: &ServerError) -> String {
    format!("{} {}", error.code(), error.details().unwrap_or_default())
        .trim_end()
        .to_owned()
}
