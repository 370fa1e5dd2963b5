//! One message at a destination or a consumer, and the filter that selects it.

use chrono::{DateTime, Utc};
use outbox_core::{MessageDetail, MessageState, Seq, TYPE_HEADER, TopicPattern};
use serde::Serialize;
use uuid::Uuid;

use crate::dead::Place;
use crate::repair::cause::{cause, group};
use crate::repair::select::{self, Facts, Failure};

/// One message at one site. The key, the error and the trace can hold users' data.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Entry {
    /// The message's id. A dead record from elsewhere may have none.
    pub id: Option<Uuid>,
    /// At a consumer: the id of its dead letter.
    pub letter: Option<i64>,
    /// At a destination: its seq.
    pub seq: Option<Seq>,
    /// Its state.
    pub state: MessageState,
    /// Why it is done: `sent`, `applied`, `expired` or `discarded`.
    pub reason: Option<&'static str>,
    /// Its topic. Empty if the site does not know it.
    pub topic: String,
    /// Its event type. That is the topic unless the message has its own.
    #[serde(rename = "type")]
    pub event_type: String,
    /// At a consumer: the store that it came from, if that has a name.
    pub store: Option<String>,
    /// Its key. Bytes that are not UTF-8 are escaped.
    pub key: Option<String>,
    /// The attempts that it has used.
    pub attempts: u64,
    /// Its last error.
    pub error: Option<String>,
    /// That error's stack trace.
    pub trace: Option<String>,
    /// When it last failed.
    pub failed_at: Option<DateTime<Utc>>,
    /// When it is due.
    pub next_attempt_at: Option<DateTime<Utc>>,
    /// When the consumer applied it.
    pub applied_at: Option<DateTime<Utc>>,
    /// The messages of its key that it blocks.
    pub behind: u64,
    /// The earlier message that blocks it.
    pub blocked_by: Option<Uuid>,
    /// It is dead, and its key has continued without it.
    #[serde(skip)]
    pub(crate) is_overtaken: bool,
    /// At a destination: it has no delivery record of its own, so a relay would ignore a discard.
    #[serde(skip)]
    pub(crate) lacks_record: bool,
}

impl Entry {
    pub(super) fn is_failing(&self) -> bool {
        use MessageState::{Dead, Postponed, Retrying};
        matches!(self.state, Retrying | Postponed | Dead)
    }

    pub(super) fn cause(&self) -> String {
        cause(self.error.as_deref().unwrap_or_default())
    }

    /// The name leaves out the state, so it still selects a message that dies after a listing.
    pub(super) fn group(&self, place: &Place) -> String {
        let kind = format!("{}\0{}", self.topic, self.event_type);
        group(&place.to_string(), &kind, &self.cause())
    }
}

pub(super) fn event_type(message: &MessageDetail) -> &str {
    let own = message.headers.get(TYPE_HEADER);
    own.filter(|own| !own.is_empty()).unwrap_or(&message.topic)
}

/// Selects among retrying, postponed and dead messages. One must match every field that is set.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Filter {
    /// The name of a [`Group`](super::Group).
    pub group: Option<String>,
    /// The state.
    pub state: Option<MessageState>,
    /// A pattern that the topic matches.
    pub topic: Option<TopicPattern>,
    /// The exact event type.
    pub event_type: Option<String>,
    /// The exact key.
    pub key: Option<String>,
    /// Text that the last error contains.
    pub error: Option<String>,
    /// In an inbox that stores share: the store that the message came from.
    pub store: Option<String>,
}

impl Filter {
    pub(super) fn apply(&self, place: &Place, entries: &mut Vec<Entry>) {
        let is = |wanted: Option<&str>, found: Option<&str>| {
            wanted.is_none_or(|w| !w.is_empty() && Some(w) == found)
        };
        let shared = select::Filter {
            group: self.group.clone(),
            topic: self.topic.clone(),
            key: self.key.clone(),
            error: self.error.clone(),
            ..select::Filter::default()
        };
        entries.retain(|entry| {
            entry.is_failing()
                && self.state.is_none_or(|state| state == entry.state)
                && is(self.event_type.as_deref(), Some(&*entry.event_type))
                && is(self.store.as_deref(), entry.store.as_deref())
                && shared.matches(&(place, entry), None)
        });
    }
}

impl Failure for (&Place, &Entry) {
    fn facts(&self) -> Facts<'_> {
        let entry = self.1;
        Facts {
            topic: &entry.topic,
            key: entry.key.as_deref(),
            error: entry.error.as_deref().unwrap_or_default(),
            ..Facts::default()
        }
    }

    fn is_in_group(&self, name: &str) -> bool {
        name == self.1.group(self.0)
    }
}
