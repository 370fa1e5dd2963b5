//! Counts a page's messages that are not routed to its destination.

use std::collections::BTreeMap;
use std::sync::Arc;

use outbox_core::{Seq, Unrouted};

/// Messages of other topics than a session's own, by topic.
pub(crate) type Foreign = BTreeMap<Arc<str>, Unrouted>;

pub(crate) fn count(topics: &mut Foreign, topic: &Arc<str>, seq: Seq) {
    let Some(known) = topics.get_mut(topic) else {
        let first = Unrouted {
            topic: topic.to_string(),
            count: 1,
            first: seq,
            last: seq,
        };
        topics.insert(topic.clone(), first);
        return;
    };
    known.count += 1;
    known.first = known.first.min(seq);
    known.last = known.last.max(seq);
}
