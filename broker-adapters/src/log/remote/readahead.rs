//! What was fetched and not yet asked for.
//!
//! A consumer reads one partition at a time, but one fetch can cover all. So the first read of a
//! round fetches every partition with an empty buffer, and the others use that response. When idle,
//! one long poll waits on all partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use outbox_broker::client::{FetchWish, FetchedRange};
use outbox_core::TopicPartition;
use uuid::Uuid;

/// Most bytes of one response to a fetch of several partitions (4 MiB); each partition that is read
/// holds at most as much as was asked for it.
pub(super) const ROUND_BYTES: usize = 4 * 1024 * 1024;

/// One buffer for each partition.
#[derive(Debug, Default)]
pub(super) struct Readahead {
    slots: BTreeMap<TopicPartition, Slot>,
    /// The ids of topics that were looked up recently: a wide one is not looked up for each
    /// partition.
    ids: BTreeMap<Arc<str>, Uuid>,
}

#[derive(Debug)]
struct Slot {
    /// The topic that the offsets are of: one that is recreated has the same name, and another id.
    topic_id: Uuid,
    /// The next offset to read.
    at: i64,
    bytes_max: usize,
    /// What was fetched from `at` on, until it is taken.
    fetched: Option<Fetched>,
}

/// The broker's response for one partition.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Fetched {
    /// The partition ends there. An empty response alone does not prove that.
    End,
    /// Batches, and the (producer id, first offset) of aborted transactions in them.
    Batches(Bytes, Vec<(i64, i64)>),
    /// Kafka's error code.
    Failed(i16),
}

impl Readahead {
    /// The consumer begins at `offset` of the topic with this id.
    pub fn begin(&mut self, of: &TopicPartition, topic_id: Uuid, offset: i64) {
        let slot = Slot {
            topic_id,
            at: offset,
            bytes_max: 0,
            fetched: None,
        };
        self.slots.insert(of.clone(), slot);
        self.ids.insert(of.topic.clone(), topic_id);
    }

    /// The topic that is read; `None` for a partition that has not been started.
    pub fn topic_read(&self, of: &TopicPartition) -> Option<Uuid> {
        self.slots.get(of).map(|slot| slot.topic_id)
    }

    /// The id of a topic, if it was looked up recently.
    pub fn known_id(&self, topic: &str) -> Option<Uuid> {
        self.ids.get(topic).copied()
    }

    /// The topic that is read has gone.
    pub fn topic_gone(&mut self, of: &TopicPartition) {
        let gone = self.topic_read(of);
        self.ids.retain(|_, id| Some(*id) != gone);
    }

    /// Takes what was fetched for a consumer that asks for `offset`, if anything was. What was
    /// fetched for another offset is dropped, because the consumer has moved.
    pub fn take(&mut self, of: &TopicPartition, offset: i64, bytes_max: usize) -> Option<Fetched> {
        let slot = self.slots.get_mut(of)?;
        slot.bytes_max = bytes_max;
        slot.go_to(offset);
        slot.fetched.take()
    }

    /// The consumer asks for `next` from now on.
    pub fn advance(&mut self, of: &TopicPartition, next: i64) {
        if let Some(slot) = self.slots.get_mut(of) {
            slot.go_to(next);
        }
    }

    /// The partitions to fetch: all with an empty buffer. `first` leads, because a response always
    /// has room for its first partitions. Partitions at their end are included only in a long poll.
    pub fn requests(&self, first: Option<&TopicPartition>, poll: bool) -> Vec<FetchWish> {
        let due = |slot: &Slot| match &slot.fetched {
            None => true,
            Some(Fetched::End) => poll,
            Some(_) => false,
        };
        let due = self.slots.iter().filter(|(_, slot)| due(slot));
        let (mut requests, mut others) = (Vec::new(), Vec::new());
        for (of, slot) in due {
            let request = FetchWish {
                topic: of.topic.clone(),
                topic_id: slot.topic_id,
                partition: of.partition as u32,
                offset: slot.at,
                bytes_max: slot.bytes_max,
            };
            match first == Some(of) {
                true => requests.push(request),
                false => others.push(request),
            }
        }
        requests.append(&mut others);
        requests
    }

    /// Stores a response, and returns how many partitions have something for the consumer.
    /// Partitions that did not fit are fetched again.
    pub fn keep(&mut self, requests: &[FetchWish], ranges: Vec<FetchedRange>) -> usize {
        let asked: BTreeMap<(&str, u32), (Uuid, i64)> = requests
            .iter()
            .map(|w| ((&*w.topic, w.partition), (w.topic_id, w.offset)))
            .collect();
        let mut arrivals = 0;
        for range in ranges {
            let place = asked.get(&(&*range.topic, range.partition)).copied();
            let of = TopicPartition {
                topic: range.topic,
                partition: range.partition as i32,
            };
            let Some(slot) = self.slots.get_mut(&of) else {
                continue;
            };
            // Meanwhile the consumer may have moved to another offset, or another response may have
            // arrived.
            let open = matches!(slot.fetched, None | Some(Fetched::End));
            if Some((slot.topic_id, slot.at)) != place || !open {
                continue;
            }
            slot.fetched = match (range.code, range.batches.is_empty()) {
                (0, true) => (0..=slot.at).contains(&range.end).then_some(Fetched::End),
                (0, false) => Some(Fetched::Batches(range.batches, range.aborted)),
                (code, _) => Some(Fetched::Failed(code)),
            };
            arrivals += usize::from(!matches!(slot.fetched, None | Some(Fetched::End)));
        }
        arrivals
    }

    /// Forgets every partition that is not among `assigned`.
    pub fn retain(&mut self, assigned: &BTreeSet<TopicPartition>) {
        self.slots.retain(|of, _| assigned.contains(of));
        self.ids.clear();
    }
}

impl Slot {
    fn go_to(&mut self, at: i64) {
        if self.at != at {
            self.fetched = None;
            self.at = at;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(partition: i32) -> TopicPartition {
        TopicPartition {
            topic: "t".into(),
            partition,
        }
    }

    /// What is read from these offsets on, of partitions that are numbered from 0.
    fn reading(offsets: &[i64]) -> Readahead {
        let mut ahead = Readahead::default();
        for (partition, &offset) in (0..).zip(offsets) {
            ahead.begin(&of(partition), Uuid::nil(), offset);
        }
        ahead
    }

    fn range(partition: u32, batches: &'static [u8]) -> FetchedRange {
        FetchedRange {
            topic: "t".into(),
            partition,
            batches: Bytes::from_static(batches),
            aborted: Vec::new(),
            end: batches.len() as i64,
            code: 0,
        }
    }

    #[test]
    fn one_round_asks_once_for_all_partitions_and_the_wanted_one_first() {
        let mut ahead = reading(&[0, 0, 0]);
        for partition in 0..3 {
            assert_eq!(ahead.take(&of(partition), 0, 10), None);
        }
        let requests = ahead.requests(Some(&of(2)), false);
        let asked: Vec<u32> = requests.iter().map(|w| w.partition).collect();
        assert_eq!(asked, [2, 0, 1]);
        let ranges = vec![range(2, b""), range(0, b"x"), range(1, b"")];
        assert_eq!(ahead.keep(&requests, ranges), 1);
        assert!(ahead.requests(None, false).is_empty());
        let polled: Vec<u32> = ahead
            .requests(None, true)
            .iter()
            .map(|w| w.partition)
            .collect();
        assert_eq!(polled, [1, 2], "what is held is not asked for again");
        assert_eq!(ahead.take(&of(1), 0, 10), Some(Fetched::End));
        assert_eq!(ahead.take(&of(1), 0, 10), None, "the next round asks again");
    }

    #[test]
    fn an_answer_for_an_offset_that_nobody_wants_any_more_is_dropped() {
        let mut ahead = reading(&[0]);
        ahead.take(&of(0), 0, 10);
        let requests = ahead.requests(None, true);
        ahead.take(&of(0), 5, 10);
        assert_eq!(ahead.keep(&requests, vec![range(0, b"old")]), 0);
        assert_eq!(ahead.take(&of(0), 5, 10), None);
        // The same holds for a response about the topic's predecessor, at the same offset.
        let requests = ahead.requests(None, true);
        ahead.begin(&of(0), Uuid::max(), 5);
        assert_eq!(ahead.keep(&requests, vec![range(0, b"old")]), 0);
    }

    #[test]
    fn a_partition_that_an_answer_had_no_room_for_is_not_at_its_end() {
        let mut ahead = reading(&[7]);
        ahead.take(&of(0), 7, 10);
        let starved = FetchedRange {
            end: 8,
            ..range(0, b"")
        };
        let silent = FetchedRange {
            end: -1,
            ..range(0, b"")
        };
        for range in [starved, silent] {
            let requests = ahead.requests(None, false);
            assert_eq!(requests.len(), 1, "it is asked for again");
            assert_eq!(ahead.keep(&requests, vec![range]), 0);
            assert_eq!(ahead.take(&of(0), 7, 10), None);
        }
        let ended = FetchedRange {
            end: 7,
            ..range(0, b"")
        };
        ahead.keep(&ahead.requests(None, false), vec![ended]);
        assert_eq!(ahead.take(&of(0), 7, 10), Some(Fetched::End));
    }

    #[test]
    fn what_was_taken_is_not_read_again_for_the_sake_of_others() {
        let mut ahead = reading(&[7]);
        ahead.take(&of(0), 7, 10);
        ahead.advance(&of(0), 9);
        assert_eq!(ahead.requests(None, false)[0].offset, 9);
    }

    #[test]
    fn a_partition_that_is_another_members_is_forgotten() {
        let mut ahead = reading(&[0, 0]);
        ahead.retain(&[of(1)].into());
        assert_eq!(ahead.requests(None, true).len(), 1);
    }
}
