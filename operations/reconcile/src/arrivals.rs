//! The first and the last message that a ledger has. An absent message between them is a hole.

use crate::row::CommittedRow;

/// Transactions commit out of order, and partitions start one by one. So skipped and applied
/// messages can alternate for this many microseconds.
const OVERLAP: i64 = 1_000_000;

/// Where a ledger begins and ends among the committed messages.
#[derive(Default)]
pub(crate) struct Arrivals {
    /// The first compared message that it has.
    first: Option<CommittedRow>,
    /// When the oldest absent message was created.
    oldest_absent: Option<i64>,
    /// The seq of its first message of each topic, by the topic's number.
    first_of_topic: Vec<Option<i64>>,
    /// Its last message, and when that arrived.
    pub last: Option<(CommittedRow, Option<i64>)>,
    /// The time of its latest arrival.
    pub latest: Option<i64>,
}

impl Arrivals {
    /// Takes a message that the ledger has, which may be outside the comparison.
    pub fn add(&mut self, message: &CommittedRow, arrived_at: Option<i64>, is_compared: bool) {
        if is_compared && self.first.is_none_or(|first| message.seq < first.seq) {
            self.first = Some(*message);
        }
        if self.last.is_none_or(|(last, _)| message.seq > last.seq) {
            self.last = Some((*message, arrived_at));
        }
        self.latest = self.latest.max(arrived_at);
        let topic = message.topic as usize;
        if self.first_of_topic.len() <= topic {
            self.first_of_topic.resize(topic + 1, None);
        }
        let first = self.first_of_topic[topic].get_or_insert(message.seq);
        *first = message.seq.min(*first);
    }

    /// Takes a message that the ledger lacks.
    pub fn add_absent(&mut self, message: &CommittedRow) {
        let oldest = self.oldest_absent.get_or_insert(message.created_at);
        *oldest = message.created_at.min(*oldest);
    }

    /// Returns the seq of the ledger's first message of a topic.
    pub fn first_of_topic(&self, topic: u32) -> Option<i64> {
        *self.first_of_topic.get(topic as usize)?
    }

    /// Returns whether an absent message comes before all that the ledger has.
    pub fn is_before_first(&self, message: &CommittedRow) -> bool {
        self.first.is_none_or(|first| {
            let began_late = self.oldest_absent < Some(first.created_at - OVERLAP);
            message.seq < first.seq || began_late && message.created_at < first.created_at + OVERLAP
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_message_after_the_first_applied_one_is_a_hole() {
        // Four messages a second: `x` is applied, `-` precedes the first, and `o` is a hole.
        for marks in [
            "--xxx",
            "------x-xx",
            "------xxxxxox",
            "-xoxx",
            "xoxxx",
            "-----",
        ] {
            let message = |seq| CommittedRow {
                id: uuid::Uuid::nil(),
                seq,
                created_at: seq * OVERLAP / 4,
                topic: 0,
                fate: outbox_core::Fate::Sent,
            };
            let mut arrivals = Arrivals::default();
            for (seq, mark) in (1..).zip(marks.chars()) {
                match mark {
                    'x' => arrivals.add(&message(seq), None, true),
                    _ => arrivals.add_absent(&message(seq)),
                }
            }
            for (seq, mark) in (1..).zip(marks.chars()).filter(|(_, mark)| *mark != 'x') {
                let is_before = arrivals.is_before_first(&message(seq));
                assert_eq!(is_before, mark == '-', "{marks}: {seq}");
            }
        }
    }
}
