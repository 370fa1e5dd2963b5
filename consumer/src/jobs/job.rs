//! A message on its way to its handler, from the broker or from the queue in the inbox.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use outbox_core::{DeferredMessage, Record, TopicPartition, TopicPattern};
use tokio::time::Instant;
use uuid::Uuid;

use super::envelope::Envelope;
use super::reference::{id_of, lane_of, reference};
use crate::reader::buffer::{Item, SharedProgress};

/// A message with this many deliveries leaves RabbitMQ at once. Its default limit is 20.
const DELIVERIES_MAX: u64 = 5;

pub(crate) struct Job {
    pub(crate) record: Arc<Record>,
    pub(crate) id: Uuid,
    pub(crate) reference: String,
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
    /// How often its handler has reported an outage while it was in memory.
    pub(crate) pauses: u32,
}

pub(crate) enum Origin {
    Broker(SharedProgress),
    Deferred {
        attempts: u32,
        alone: bool,
    },
    /// A deferred message whose envelope cannot be read.
    Unreadable {
        attempts: u32,
        error: String,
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
    pub(crate) is_permanent: bool,
    /// `None` if the commit failed.
    pub(crate) ticket: Option<String>,
}

impl Failure {
    /// The failure of a job that cannot run.
    pub(crate) fn permanent(error: String) -> Self {
        Self {
            error,
            is_permanent: true,
            ticket: None,
        }
    }
}

impl Job {
    pub(crate) fn delivered(consumer: &str, item: Item) -> Self {
        Self {
            reference: reference(consumer, item.id, &item.record),
            positional: item.record.id.is_none(),
            record: item.record,
            id: item.id,
            handler: item.handler,
            origin: Origin::Broker(item.progress),
            failures: 0,
            failing_since: None,
            suspected_commit: None,
            envelope: None,
            not_before: None,
            pauses: 0,
        }
    }

    pub(crate) fn deferred(row: DeferredMessage, patterns: &[TopicPattern]) -> Self {
        let (id, attempts, alone) = (id_of(&row.reference), row.attempts, row.alone);
        let (envelope, handler, origin) = match Envelope::read(&row.envelope) {
            Ok(envelope) => match patterns.iter().position(|p| p.matches(&envelope.topic)) {
                Some(handler) => (envelope, handler, Origin::Deferred { attempts, alone }),
                None => (envelope, 0, Origin::Unhandled { attempts }),
            },
            Err(error) => {
                let error = format!("the deferred message's envelope cannot be read: {error}");
                let origin = Origin::Unreadable { attempts, error };
                (Envelope::default(), 0, origin)
            }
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
        Self {
            record: Arc::new(record),
            id,
            reference: row.reference,
            handler,
            origin,
            positional: false,
            failures: 0,
            failing_since: envelope.failing_since,
            suspected_commit: None,
            envelope: Some(row.envelope),
            not_before: None,
            pauses: 0,
        }
    }

    /// Returns the job of the row that `inbox_defer` stores for this one, without an error.
    pub(crate) fn deferred_until(&self, not_before: Instant) -> Self {
        Self {
            record: self.record.clone(),
            reference: self.reference.clone(),
            origin: Origin::Deferred {
                attempts: 0,
                alone: false,
            },
            suspected_commit: self.suspected_commit.clone(),
            envelope: None,
            not_before: Some(not_before),
            ..*self
        }
    }

    pub(crate) fn lane(&self) -> &str {
        lane_of(&self.reference)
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
            Origin::Broker(_) => None,
            Origin::Deferred { attempts, .. }
            | Origin::Unreadable { attempts, .. }
            | Origin::Unhandled { attempts } => Some(attempts),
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

    pub(crate) fn nears_delivery_limit(&self) -> bool {
        let count = self.record.headers.get("x-delivery-count");
        let count = count.and_then(|count| count.parse::<u64>().ok());
        self.attempts().is_none() && count.is_some_and(|count| count >= DELIVERIES_MAX)
    }
}
