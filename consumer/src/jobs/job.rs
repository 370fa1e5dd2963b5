//! A message on its way to its handler, from the broker or from the queue in the inbox.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{DeferredMessage, Record, TopicPartition, TopicPattern};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::envelope::Envelope;
use super::reference::{id_of, lane_of, reference};
use crate::handler::Postponement;
use crate::reader::buffer::{Hold, Item, SharedProgress};

/// A message with this many deliveries leaves RabbitMQ at once. Its default limit is 20.
const DELIVERIES_MAX: u64 = 5;

pub(crate) struct Job {
    pub(crate) record: Arc<Record>,
    pub(crate) id: Uuid,
    pub(crate) reference: String,
    pub(crate) lane: LaneId,
    pub(crate) handler: usize,
    pub(crate) origin: Origin,
    /// Its id comes from its position, and `inbox_identify` has not seen it.
    pub(crate) positional: bool,
    /// Failures that the database has not counted. Only `DeadPolicy::Stop` retries in memory.
    pub(crate) failures: u32,
    pub(crate) failing_since: Option<DateTime<Utc>>,
    /// A failed attempt whose handler may have committed. The job would then look like a duplicate.
    pub(crate) suspected_commit: Option<Arc<Failure>>,
    /// The envelope of its row, if it has one.
    envelope: Option<Vec<u8>>,
    /// It waits in memory until then.
    pub(crate) not_before: Option<Instant>,
    /// How often it has waited in memory.
    pub(crate) pauses: u32,
    /// Its only remaining step is `inbox_requeue`.
    pub(crate) deferral: Option<Reason>,
    /// The size of the largest batch that it may join.
    pub(crate) limit: usize,
    /// It was running during a crash, and at most this many such jobs may run at once. 0 otherwise.
    pub(crate) suspect_limit: u32,
    /// Since when it has waited for its key to leave the queue.
    pub(crate) draining_since: Option<Instant>,
    /// Cancelled when its lease is lost. A job with a transaction relies on its claim instead.
    lease: Option<CancellationToken>,
}

/// A key's jobs from the broker and those from the queue do not wait for each other in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LaneId {
    digest: u128,
    /// Its jobs come from the queue.
    pub(crate) deferred: bool,
}

impl fmt::Display for LaneId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.digest)
    }
}

pub(crate) enum Origin {
    Broker {
        progress: SharedProgress,
        _hold: Hold,
    },
    Deferred {
        attempts: u32,
        alone: bool,
    },
    /// A deferred message whose topic no pattern covers.
    Unhandled {
        attempts: u32,
    },
}

/// What is known of a failed attempt.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) error: String,
    pub(crate) trace: Option<String>,
    pub(crate) is_permanent: bool,
    /// `None` if the commit failed.
    pub(crate) ticket: Option<String>,
}

/// Why a job moves to the queue. The last two need `inbox_requeue`, and use no attempt.
#[derive(Clone)]
pub(crate) enum Reason {
    /// It has not run.
    Turn,
    Failed(Arc<Failure>),
    /// Its handler asked for it.
    Postponed(Arc<Failure>, Postponement),
    /// It waits this long, although it has not failed by itself.
    Delayed(Arc<Failure>, Duration),
}

impl Reason {
    pub(crate) fn failure(&self) -> Option<&Failure> {
        match self {
            Self::Turn => None,
            Self::Failed(failure) | Self::Postponed(failure, _) | Self::Delayed(failure, _) => {
                Some(failure)
            }
        }
    }
}

impl Job {
    fn new(
        record: Arc<Record>,
        id: Uuid,
        reference: String,
        handler: usize,
        origin: Origin,
    ) -> Self {
        let deferred = !matches!(origin, Origin::Broker { .. });
        Self {
            lane: LaneId {
                digest: lane_of(&reference),
                deferred,
            },
            positional: !deferred && record.id.is_none(),
            record,
            id,
            reference,
            handler,
            origin,
            failures: 0,
            failing_since: None,
            suspected_commit: None,
            envelope: None,
            not_before: None,
            pauses: 0,
            deferral: None,
            limit: usize::MAX,
            suspect_limit: 0,
            draining_since: None,
            lease: None,
        }
    }

    pub(crate) fn delivered(consumer: &str, item: Item, hold: Hold) -> Self {
        let count = item.record.headers.get("x-delivery-count");
        let count = count.and_then(|count| count.parse::<u64>().ok());
        let reference = reference(consumer, item.id, &item.record);
        let origin = Origin::Broker {
            progress: item.progress,
            _hold: hold,
        };
        Self {
            deferral: (count >= Some(DELIVERIES_MAX)).then_some(Reason::Turn),
            ..Self::new(item.record, item.id, reference, item.handler, origin)
        }
    }

    pub(crate) fn deferred(
        row: DeferredMessage,
        patterns: &[TopicPattern],
        lease: Option<CancellationToken>,
    ) -> Self {
        let (id, attempts, alone) = (id_of(&row.reference), row.attempts, row.alone);
        let envelope = Envelope::read(&row.envelope);
        let unreadable = envelope.as_ref().err().map(|error| Failure {
            error: format!("the deferred message's envelope cannot be read: {error}"),
            trace: None,
            is_permanent: true,
            ticket: None,
        });
        let envelope = envelope.unwrap_or_default();
        let handler = patterns.iter().position(|p| p.matches(&envelope.topic));
        let origin = match (handler, &unreadable) {
            (None, None) => Origin::Unhandled { attempts },
            _ => Origin::Deferred { attempts, alone },
        };
        let partition = TopicPartition {
            topic: envelope.topic.into(),
            partition: row.partition,
        };
        let record = Record {
            id: Some(id).filter(|id| *id != partition.record_id(row.offset)),
            partition,
            offset: row.offset,
            key: row.key.map(Into::into),
            payload: row.payload.into(),
            content_type: envelope.content_type,
            headers: envelope.headers,
            timestamp: envelope.time,
        };
        let handler = handler.unwrap_or_default();
        Self {
            failing_since: envelope.failing_since,
            envelope: Some(row.envelope),
            deferral: unreadable.map(|failure| Reason::Failed(Arc::new(failure))),
            lease,
            ..Self::new(Arc::new(record), id, row.reference, handler, origin)
        }
    }

    /// Makes its lane wait in memory, without a worker.
    pub(crate) fn pause(&mut self, time: Duration) {
        self.pauses = self.pauses.saturating_add(1);
        self.not_before = Some(Instant::now() + time);
    }

    /// Returns whether giving it back to the queue would lose progress.
    pub(crate) fn has_begun(&self) -> bool {
        self.deferral.is_some()
            || self.suspected_commit.is_some()
            || self.limit < usize::MAX
            || self.pauses > 0
            || self.runs_alone()
    }

    /// Returns the token that is cancelled when another process may have its lane.
    pub(crate) fn revoked(&self) -> Option<&CancellationToken> {
        match &self.origin {
            Origin::Broker { progress, .. } => Some(progress.revoked()),
            _ => self.lease.as_ref(),
        }
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.revoked().is_some_and(CancellationToken::is_cancelled)
    }

    /// About how much memory it takes.
    pub(crate) fn bytes(&self) -> usize {
        self.record.payload.len() + 2 * self.envelope.as_ref().map_or(0, Vec::len)
    }

    /// Returns the envelope to store.
    pub(crate) fn envelope(&self) -> Vec<u8> {
        match &self.envelope {
            Some(stored) => Envelope::amend(stored, self.failing_since),
            None => Envelope::write(&self.record, self.failing_since),
        }
    }

    /// Takes the result of `inbox_identify`.
    pub(crate) fn identify(&mut self, consumer: &str, id: Uuid) {
        self.positional = false;
        if id != self.id {
            self.id = id;
            Arc::make_mut(&mut self.record).id = Some(id);
            self.reference = reference(consumer, id, &self.record);
        }
    }

    /// The attempts that came with its row, or `None` for a job from the broker.
    pub(crate) fn attempts(&self) -> Option<u32> {
        match self.origin {
            Origin::Broker { .. } => None,
            Origin::Deferred { attempts, .. } | Origin::Unhandled { attempts } => Some(attempts),
        }
    }

    /// The number of its next attempt.
    pub(crate) fn attempt(&self) -> u32 {
        let failed = self.attempts().unwrap_or(0).saturating_add(self.failures);
        failed.saturating_add(1)
    }

    pub(crate) fn runs_alone(&self) -> bool {
        matches!(self.origin, Origin::Deferred { alone: true, .. })
    }
}
