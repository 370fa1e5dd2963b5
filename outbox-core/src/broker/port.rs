//! What an adapter implements, what it is given, and what it returns.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::broker::{Attempt, Response, Targets};
use crate::message::{Failure, Pending, Seq};

/// The port that a broker adapter implements. One value serves one destination.
///
/// # What to implement
///
/// An adapter needs only [`capabilities`](Self::capabilities), [`check`](Self::check) and
/// [`publish`](Self::publish). The other methods have defaults:
///
/// | override | if the adapter |
/// |---|---|
/// | [`targets`](Self::targets) | has targets other than topics, or allows concurrent calls |
/// | [`deliver`](Self::deliver) | reports more than outcomes, or treats retries differently |
/// | [`publish_with_positions`](Self::publish_with_positions) | can report offsets to a redrive |
/// | [`local_log`](Self::local_log) | writes to a directory on this machine |
///
/// The relay calls `deliver`, whose default calls `publish`. A wrapper around another broker must
/// therefore forward these methods too.
#[async_trait]
pub trait Broker: Send + Sync {
    /// Returns the guarantees that this broker offers.
    fn capabilities(&self) -> Capabilities;

    /// Whether messages could be published now. Called when a relay starts, while publishing keeps
    /// failing, and by `doctor`. Nothing is written. The caller bounds it in time.
    ///
    /// # Errors
    /// [`CheckError::Unavailable`] if the problem may be temporary, and [`CheckError::Unfit`] if
    /// nothing must be published.
    async fn check(&self) -> Result<(), CheckError>;

    /// Publishes `batch`, and returns an outcome for each message.
    ///
    /// Return [`Outcome::Sent`] for each message that the broker has durably acknowledged, and never for
    /// one that is only in a buffer. For the others, report what is known and guess nothing:
    ///
    /// | what is known | report | the relay |
    /// |---|---|---|
    /// | This message can never succeed | [`crate::Class::Permanent`] | dead-letters it |
    /// | Its target takes nothing now: throttled, full, forbidden, no leader | [`crate::Class::Outage`] | backs off from the target, and uses no attempt |
    /// | It failed, and the cause is unknown | [`crate::Class::Transient`] | uses an attempt if others succeed at the target |
    /// | The connection for all targets failed | [`Stopped::Outage`] | backs off from the broker |
    ///
    /// The relay owns windows and backoffs, so remember no failure beyond the call. After a target has
    /// failed with [`crate::Class::Outage`], its other messages may stay [`Outcome::Untried`].
    ///
    /// # Cancellation
    /// Dropping the future leaves it unknown which messages were accepted; they are published again
    /// later. The relay drops it after its publish timeout plus the time that the batch's bytes need.
    async fn publish(&self, batch: &Batch) -> Answer;

    /// Like [`Broker::publish`], and also returns where each message was stored, in the batch's
    /// order. The position is `None` for a message that this call did not store, and for every
    /// message of a broker that does not report positions.
    async fn publish_with_positions(&self, batch: &Batch) -> (Answer, Vec<Option<Position>>) {
        (self.publish(batch).await, vec![None; batch.messages.len()])
    }

    /// Returns how messages divide into targets. The relay reads it when it opens a session.
    fn targets(&self) -> Targets {
        Targets::by_topic()
    }

    /// Like [`Broker::publish`], for a broker that has more to report. This is what the relay calls:
    /// for one batch at a time, unless the targets are [independent](Targets::independent) or
    /// [pipelined](Targets::pipelined).
    async fn deliver(&self, batch: &Batch, _attempt: Attempt) -> Response {
        self.publish(batch).await.into()
    }

    /// Reports that a relay has begun to lead a destination of this broker, which may stay idle. It
    /// must not block. A wrapper must forward it.
    fn announce(&self, _fence: &Fence) {}

    /// Returns the id of the broker log, if that is a directory on this machine. Its address names
    /// another log on a new disk, so a relay has the store [compare](crate::Admin::note_log) the id.
    /// A wrapper must forward it.
    fn local_log(&self) -> Option<uuid::Uuid> {
        None
    }

    /// Returns whether one [`Broker::publish_overlapping`] may run at the same time as one
    /// [`Broker::publish`]. The relay uses [`Broker::targets`] instead.
    #[doc(hidden)]
    fn can_overlap(&self) -> bool {
        false
    }

    /// Like [`Broker::publish`], for a batch that needs no order with the other one in progress. The
    /// relay uses [`Broker::deliver`] instead.
    #[doc(hidden)]
    async fn publish_overlapping(&self, batch: &Batch) -> Answer {
        self.publish(batch).await
    }
}

/// Where a broker stored a message within its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Position {
    /// The partition.
    pub partition: i32,
    /// The offset in that partition.
    pub offset: i64,
}

impl Position {
    /// Returns the position at `offset` of `partition`.
    pub fn new(partition: i32, offset: i64) -> Self {
        Self { partition, offset }
    }
}

/// The guarantees that a broker offers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// A batch with an older epoch than one already seen is rejected.
    pub fences: bool,
    /// A message already stored is not stored again: one with the same store, destination, seq,
    /// redelivery **and id**. It remembers at least the last [`crate::limits::UNSETTLED_MAX`] of
    /// each destination. A seq alone is not enough: a store that was restored from a backup reuses
    /// it for another message.
    pub drops_duplicates: bool,
}

/// Identifies a publisher. A newer epoch of the same incarnation and destination fences out older
/// ones.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fence {
    /// The history of the store that the messages come from: [`crate::Opened::incarnation`].
    pub incarnation: Arc<str>,
    /// The destination: [`crate::Opened::publisher`], which it keeps when it is renamed.
    pub destination: Arc<str>,
    /// The lease's epoch.
    pub epoch: i64,
}

/// Messages to publish, in order.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The publisher and its epoch.
    pub fence: Fence,
    /// The messages. Never empty.
    pub messages: Vec<Pending>,
    /// Messages of one key must be stored in the batch's order. After one is not sent, no later
    /// message of its key is tried. If `false`, the messages are independent.
    pub ordered: bool,
    /// The time limit for starting messages. Those not started by then are [`Outcome::Untried`].
    pub patience: Duration,
    /// The store's last known seq, which is never below that of a published message. A broker that
    /// holds a higher one knows that the store was restored from a backup. `None` if the seqs do
    /// not come from a store.
    pub last_seq: Option<Seq>,
}

/// The result of publishing a batch.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    /// One for each message, in the batch's order.
    pub outcomes: Vec<Outcome>,
    /// Why the broker stopped accepting the batch, if it did.
    pub stopped: Option<Stopped>,
}

impl Answer {
    /// Nothing of `batch` was tried.
    pub fn untried(batch: &Batch, stopped: Stopped) -> Self {
        Self {
            outcomes: vec![Outcome::Untried; batch.messages.len()],
            stopped: Some(stopped),
        }
    }

    /// The outcomes, unless the broker stopped.
    ///
    /// # Errors
    /// Why the broker stopped.
    pub fn into_result(self) -> Result<Vec<Outcome>, Stopped> {
        self.stopped.map_or(Ok(self.outcomes), Err)
    }
}

/// What became of one message.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// Durably stored.
    Sent {
        /// The broker had the message before this call, and did not store it again. An adapter that
        /// has itself resent the message after a lost response cannot know, and must report
        /// `false`: the relay treats an unexplained duplicate as a sign that a copy of the store is
        /// publishing.
        duplicate: bool,
    },
    /// Not accepted. With [`crate::Class::Outage`] its target takes none for now, and it is retried
    /// without using an attempt.
    Failed(Failure),
    /// Not tried: an earlier message of its key was not sent, the time ran out, or the broker
    /// stopped.
    Untried,
}

/// Why a broker stopped accepting messages for all targets.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Stopped {
    /// Refused, timed out, disk full: nothing gets through for now. What was not sent is tried
    /// again later, and no attempt is used. If [`Broker::check`] passes, the relay splits the batch to
    /// find a message that ends the connection. So report throttling as [`crate::Class::Outage`].
    #[error("publish: broker unavailable: {0}")]
    Outage(String),
    /// A newer epoch has published: this relay must stop leading the destination.
    #[error(
        "publish: this relay is fenced: another relay now leads the destination and has published"
    )]
    Fenced {
        /// The newest epoch that the broker has seen, if it reports it.
        newer: Option<i64>,
    },
    /// The broker holds a message of another history of this store: nothing of the batch is stored.
    #[error(
        "publish: the broker already has a different message as seq {seq} of this store. The \
         store was restored in place from a backup or snapshot, or a copy has published under \
         its name. Hint: to make this store the authoritative one, run `outbox adopt`. No \
         message is lost, and those sent since then are sent again"
    )]
    Forked {
        /// The seq.
        seq: Seq,
    },
}

/// Why nothing could be published now.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CheckError {
    /// The broker is unreachable, or rejects the login. A relay still starts, and waits for it.
    #[error("{0}")]
    Unavailable(String),
    /// The broker does not match what its address declares. A relay does not start.
    #[error("{0}")]
    Unfit(String),
}
