//! Whom a topic counts for that was made because somebody named it. Nobody may fill the log with those.

use std::sync::Arc;

use bytes::Bytes;
use outbox_log_broker::limits::OWNER_BYTES_MAX;

use super::Call;
use crate::security::{Operation, Resource};

/// Of a topic that nobody ordered: a client or a relay has named it. A relay says for which `destination`.
pub(super) fn whoever_named_it(call: &Call<'_>, destination: Option<&Bytes>) -> Arc<str> {
    if let Some(user) = call.user() {
        return format!("user {user:?}").into();
    }
    let destination =
        destination.map(|d| String::from_utf8_lossy(&d[..d.len().min(OWNER_BYTES_MAX)]));
    match destination {
        Some(destination) => format!("destination {destination:?}").into(),
        None => "clients that do not log in".into(),
    }
}

/// Of a topic that was ordered: `None` when whoever did may order any.
pub(super) fn whoever_ordered_it(call: &Call<'_>) -> Option<Arc<str>> {
    let is_his = call.may(Operation::Create, Resource::Cluster);
    (!is_his).then(|| whoever_named_it(call, None))
}
