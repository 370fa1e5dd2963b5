//! Idempotence: the producer's ID, each partition's next sequence number, and the batches whose
//! result is unknown.
//!
//! A partition has at most one batch without a result, and gets no other batch until then. That
//! batch is either sent again unchanged, so that the broker recognizes a duplicate, or abandoned.
//! Abandoning raises the epoch, because the broker would take other records with the same sequence
//! numbers for that duplicate and drop them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use outbox_broker_kit::partition::murmur2;
use outbox_core::Pending;
use outbox_core::limits::UNSETTLED_MAX;
use uuid::Uuid;

use crate::work::Identity;

/// How long a batch without a result is kept. It covers the election of a new leader.
const UNCONFIRMED_AGE_MAX: Duration = Duration::from_secs(60);
/// With more partitions than this, a new epoch frees their sequence numbers.
const PARTITIONS_MAX: usize = 100_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Partition {
    pub topic: Arc<str>,
    pub index: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerId {
    pub id: i64,
    pub epoch: i16,
}

/// The number of a batch's first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sequence {
    pub producer: ProducerId,
    pub first: i32,
}

/// A batch that may or may not be stored.
pub(super) struct Unconfirmed {
    pub bytes: Bytes,
    pub sequence: Sequence,
    /// The [`order_key`] and identity of each record.
    pub messages: Vec<(u32, Identity)>,
    /// The topic's ID and partition count, which decided what it holds.
    pub layout: (Uuid, usize),
    /// It is not sent again after this time.
    pub expires_at: DateTime<Utc>,
}

/// Returns when a new batch expires, unless one of its messages expires earlier.
pub(super) fn default_expiry() -> DateTime<Utc> {
    Utc::now() + UNCONFIRMED_AGE_MAX
}

/// Returns a hash that the messages of one key share. A collision can only cause a duplicate.
pub(super) fn order_key(message: &Pending) -> u32 {
    match &message.key {
        Some(key) => murmur2(key.as_bytes()) ^ murmur2(message.topic.as_bytes()).rotate_left(1),
        None => murmur2(message.id.as_bytes()),
    }
}

#[derive(Default)]
pub(super) struct Sequences {
    /// `None` until the cluster has assigned one.
    producer: Option<ProducerId>,
    is_transactional: bool,
    next: HashMap<Partition, i32>,
    unconfirmed: HashMap<Partition, Unconfirmed>,
    /// Messages that are stored but were not reported as sent, by their [`order_key`].
    stored: HashMap<u32, VecDeque<Identity>>,
}

impl Sequences {
    pub fn producer(&self) -> Option<ProducerId> {
        self.producer
    }

    pub fn is_transactional(&self) -> bool {
        self.is_transactional
    }

    pub fn assign(&mut self, producer: ProducerId, is_transactional: bool) {
        self.next.clear();
        (self.producer, self.is_transactional) = (Some(producer), is_transactional);
    }

    /// Drops the producer ID, which the cluster no longer accepts.
    pub fn resign(&mut self) {
        self.producer = None;
    }

    /// Starts every partition at sequence number 0 again. As in Kafka's Java client, only a
    /// transactional producer has to ask the cluster for its next epoch.
    pub fn raise_epoch(&mut self) {
        self.next.clear();
        let producer = self.producer.filter(|_| !self.is_transactional);
        self.producer = producer.and_then(|ProducerId { id, epoch }| {
            let epoch = epoch.checked_add(1)?;
            Some(ProducerId { id, epoch })
        });
    }

    /// Returns the sequence of the partition's next batch.
    pub fn next(&self, partition: &Partition) -> Option<Sequence> {
        Some(Sequence {
            producer: self.producer?,
            first: self.next.get(partition).copied().unwrap_or(0),
        })
    }

    pub fn unconfirmed(&self, partition: &Partition) -> Option<&Unconfirmed> {
        self.unconfirmed.get(partition)
    }

    pub fn all_unconfirmed(&self) -> impl Iterator<Item = (&Partition, &Unconfirmed)> {
        self.unconfirmed.iter()
    }

    /// Records a batch before it is sent, so that a cancelled call loses nothing.
    pub fn sending(&mut self, partition: Partition, batch: Unconfirmed) {
        self.unconfirmed.insert(partition, batch);
    }

    /// The partition's batch is stored. Unless the caller `reports` that, [`Self::claim`] will.
    pub fn acknowledged(&mut self, partition: &Partition, reports: bool) {
        let Some(batch) = self.unconfirmed.remove(partition) else {
            return;
        };
        if Some(batch.sequence.producer) == self.producer {
            // Sequence numbers wrap around to 0.
            let next = batch
                .sequence
                .first
                .wrapping_add(batch.messages.len() as i32);
            self.next.insert(partition.clone(), next & i32::MAX);
        }
        if !reports {
            if self.stored.values().map(VecDeque::len).sum::<usize>() > UNSETTLED_MAX {
                self.stored.clear();
            }
            for (key, identity) in batch.messages {
                self.stored.entry(key).or_default().push_back(identity);
            }
        }
    }

    /// The partition's batch is certainly not stored, so its sequence numbers are free again.
    pub fn rejected(&mut self, partition: &Partition) {
        self.unconfirmed.remove(partition);
    }

    /// Abandons the batches that `is_useless` selects, and those that have expired.
    pub fn abandon(&mut self, is_useless: impl Fn(&Partition, &Unconfirmed) -> bool) {
        let (count, now) = (self.unconfirmed.len(), Utc::now());
        (self.unconfirmed).retain(|at, batch| now < batch.expires_at && !is_useless(at, batch));
        if self.unconfirmed.len() < count || self.next.len() > PARTITIONS_MAX {
            self.raise_epoch();
        }
    }

    /// Drops all knowledge of messages. Another relay may have sent them and their successors.
    pub fn forget_messages(&mut self) {
        self.abandon(|_, _| true);
        self.stored.clear();
    }

    pub fn has_claims(&self) -> bool {
        !self.stored.is_empty()
    }

    /// Returns whether `message` is stored already. If another message of its key is offered first,
    /// all of that key are sent again, so that the newest is also the last in the partition.
    pub fn claim(&mut self, message: &Pending) -> bool {
        let key = order_key(message);
        let Some(stored) = self.stored.get_mut(&key) else {
            return false;
        };
        let is_stored = stored.pop_front() == Some(message.identity());
        if !is_stored || stored.is_empty() {
            self.stored.remove(&key);
        }
        is_stored
    }
}

#[cfg(test)]
mod tests {
    use outbox_broker_kit::testing::pending;

    use super::*;

    const PRODUCER: ProducerId = ProducerId { id: 7, epoch: 0 };

    fn partition(index: i32) -> Partition {
        let topic = "orders".into();
        Partition { topic, index }
    }

    fn assigned(producer: ProducerId, is_transactional: bool) -> Sequences {
        let mut sequences = Sequences::default();
        sequences.assign(producer, is_transactional);
        sequences
    }

    fn send(sequences: &mut Sequences, index: i32, messages: &[Pending]) {
        let batch = Unconfirmed {
            bytes: Bytes::new(),
            sequence: sequences.next(&partition(index)).expect("a producer"),
            messages: messages
                .iter()
                .map(|m| (order_key(m), m.identity()))
                .collect(),
            layout: (Uuid::nil(), 2),
            expires_at: default_expiry(),
        };
        sequences.sending(partition(index), batch);
    }

    fn next(sequences: &Sequences, index: i32) -> Option<(i16, i32)> {
        let next = sequences.next(&partition(index))?;
        Some((next.producer.epoch, next.first))
    }

    #[test]
    fn numbers_of_an_abandoned_batch_are_never_used_again() {
        let (mut sequences, one) = (assigned(PRODUCER, false), [pending(1, "orders", None)]);
        send(&mut sequences, 0, &one);
        sequences.rejected(&partition(0));
        assert_eq!(next(&sequences, 0), Some((0, 0)));
        send(&mut sequences, 0, &one);
        send(&mut sequences, 1, &one);
        sequences.abandon(|at, _| at.index == 0);
        assert_eq!(next(&sequences, 0), Some((1, 0)));
        sequences.acknowledged(&partition(1), true);
        assert_eq!(next(&sequences, 1), Some((1, 0)), "it had the old epoch");
    }

    #[test]
    fn last_epoch_and_transactional_producer_need_the_cluster() {
        let epoch = i16::MAX;
        let last = ProducerId { epoch, ..PRODUCER };
        for mut sequences in [assigned(last, false), assigned(PRODUCER, true)] {
            sequences.raise_epoch();
            assert_eq!(sequences.producer(), None);
        }
    }

    #[test]
    fn sequence_wraps_around() {
        let mut sequences = assigned(PRODUCER, false);
        sequences.next.insert(partition(0), i32::MAX);
        send(
            &mut sequences,
            0,
            &[1, 2].map(|n| pending(n, "orders", None)),
        );
        sequences.acknowledged(&partition(0), true);
        assert_eq!(next(&sequences, 0), Some((0, 1)));
    }

    #[test]
    fn stored_message_is_sent_again_after_an_earlier_one_of_its_key() {
        let messages = [1, 2, 3].map(|seq| pending(seq, "orders", Some("k")));
        for (offered, expected) in [(&messages[1..], true), (&messages[..], false)] {
            let mut sequences = assigned(PRODUCER, false);
            send(&mut sequences, 0, &messages[1..]);
            sequences.acknowledged(&partition(0), false);
            assert!(offered.iter().all(|m| sequences.claim(m) == expected));
            assert!(!sequences.has_claims());
        }
    }
}
