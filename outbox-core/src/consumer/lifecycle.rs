//! The states of a message, and one message as a consumer's inbox shows it.

use std::fmt;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The state of a message at one destination or one consumer.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MessageState {
    /// It waits for its turn.
    #[default]
    Waiting,
    /// A relay is sending it, or a handler is applying it.
    Running,
    /// An attempt failed, and another follows.
    Retrying,
    /// It waits for a time or for something unavailable, and uses no attempt.
    Postponed,
    /// An earlier message of its key is retrying, postponed or dead.
    Blocked,
    /// No attempt follows without an operator.
    Dead,
    /// It was sent, applied or discarded, or it expired.
    Done,
}

impl MessageState {
    /// Returns the state's name, as in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Postponed => "postponed",
            Self::Blocked => "blocked",
            Self::Dead => "dead",
            Self::Done => "done",
        }
    }

    /// Returns the state that has this name.
    pub fn parse(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }
}

impl fmt::Display for MessageState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// Selects the messages that [`InboxAdmin::messages`](crate::InboxAdmin::messages) returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InboxQuery<'a> {
    /// Retrying, postponed and dead messages, in any order. The cost depends only on `limit`.
    Failing {
        /// The most messages of each state. On MySQL, retrying and postponed ones count together.
        limit: u32,
    },
    /// A page of the whole queue, by ascending message id. It has no dead or done message.
    Queued {
        /// Starts after this message id.
        after: Uuid,
        /// The most messages. A shorter page is the last.
        limit: u32,
    },
    /// A page of the dead messages, by ascending [`ConsumerMessage::letter`].
    Dead {
        /// Starts after this letter.
        after: i64,
        /// The most messages. A shorter page is the last.
        limit: u32,
    },
    /// These messages in any state, each once and with its trace. Unknown ids are left out.
    Ids(&'a [Uuid]),
}

impl<'a> InboxQuery<'a> {
    /// Returns what the SQL function `inbox_messages` takes: the kind, the ids or the one to start
    /// after, the letter to start after, and the limit.
    #[doc(hidden)]
    pub fn arguments(&'a self) -> (&'static str, &'a [Uuid], i64, i64) {
        match self {
            Self::Failing { limit } => ("failing", &[], 0, (*limit).into()),
            Self::Queued { after, limit } => {
                ("queued", std::slice::from_ref(after), 0, (*limit).into())
            }
            Self::Dead { after, limit } => ("dead", &[], *after, (*limit).into()),
            Self::Ids(ids) => ("ids", ids, 0, 0),
        }
    }
}

/// One message at one consumer. The key, the error and the trace can hold users' data. An inbox
/// keeps only the id and the time of a message that is done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerMessage {
    /// The message's id. A dead record from elsewhere may have none.
    pub id: Option<Uuid>,
    /// Its state. It is running only if a process reported it among its oldest.
    pub state: MessageState,
    /// The id of its dead letter, if it is dead.
    pub letter: Option<i64>,
    /// Its topic, unless its envelope cannot be read.
    pub topic: Option<String>,
    /// Its event type. That is the topic unless the message has its own.
    pub event_type: Option<String>,
    /// The store that its header `outbox-store` names.
    pub store: Option<String>,
    /// Its key.
    pub key: Option<Vec<u8>>,
    /// The attempts that it has used.
    pub attempts: u64,
    /// The handler's last error, or its reason to postpone.
    pub error: Option<String>,
    /// That error's stack trace. Only [`InboxQuery::Ids`] reads it.
    pub trace: Option<String>,
    /// When it was enqueued, if it is in the queue.
    pub enqueued_at: Option<DateTime<Utc>>,
    /// When it last failed.
    pub failed_at: Option<DateTime<Utc>>,
    /// When it is due, if it is retrying or postponed.
    pub next_attempt_at: Option<DateTime<Utc>>,
    /// When it was applied. A message that is done without this was discarded or erased.
    pub applied_at: Option<DateTime<Utc>>,
    /// The messages that it blocks. Above 100, it includes those that were discarded among them.
    pub behind: u64,
    /// The earlier message of its key that blocks it.
    pub blocked_by: Option<Uuid>,
    /// Later messages of its key wait for it.
    pub holds_key: bool,
}

impl ConsumerMessage {
    /// Returns whether later messages of its key may have overtaken this dead one, so that a retry
    /// applies it out of order.
    pub fn retry_may_reorder(&self) -> bool {
        self.state == MessageState::Dead && self.key.is_some() && !self.holds_key
    }
}
