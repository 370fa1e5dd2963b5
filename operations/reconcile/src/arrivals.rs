//! Distinguishes the messages from before a consumer's start from holes in what it has applied.

use chrono::{DateTime, TimeDelta, Utc};

use crate::row::CommittedRow;

/// Transactions commit out of order, and partitions start one by one. So skipped and applied
/// messages can alternate for this many microseconds.
const OVERLAP: i64 = 1_000_000;

/// Where a ledger begins among the committed messages.
#[derive(Default)]
pub(crate) struct Start {
    /// The first message that it has.
    first: Option<CommittedRow>,
    /// The first and the last absent message that is older than all its entries.
    absent: Option<(CommittedRow, CommittedRow)>,
    count: u64,
}

impl Start {
    pub fn arrived(&mut self, message: &CommittedRow) {
        if self.first.is_none_or(|first| message.seq < first.seq) {
            self.first = Some(*message);
        }
    }

    pub fn absent(&mut self, message: &CommittedRow) {
        let (oldest, newest) = self.absent.get_or_insert((*message, *message));
        if message.seq < oldest.seq {
            *oldest = *message;
        } else if message.seq > newest.seq {
            *newest = *message;
        }
        self.count += 1;
    }

    /// Returns the number of absent messages and a time just after them, unless one is a hole.
    pub fn skipped(&self) -> Option<(u64, DateTime<Utc>)> {
        let (first, (oldest, newest)) = self.first.zip(self.absent)?;
        let only_overlaps = oldest.created_at < first.created_at - OVERLAP
            && newest.created_at < first.created_at + OVERLAP;
        let after =
            DateTime::from_timestamp_micros(newest.created_at)? + TimeDelta::milliseconds(1);
        (newest.seq < first.seq || only_overlaps).then_some((self.count, after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_before_the_first_applied_one_are_skipped() {
        // Four messages a second: `x` is applied, and `-` is absent.
        for (messages, skipped) in [
            ("--xxx", Some(2)),
            ("------x-xx", Some(7)),
            ("------xxxxx-x", None),
            ("-x-xx", None),
            ("x-xxx", None),
            ("-----", None),
        ] {
            let mut start = Start::default();
            for (seq, mark) in (1..).zip(messages.chars()) {
                let message = CommittedRow {
                    id: uuid::Uuid::nil(),
                    seq,
                    created_at: seq * OVERLAP / 4,
                    topic: 0,
                    fate: outbox_core::Fate::Sent,
                };
                match mark {
                    'x' => start.arrived(&message),
                    _ => start.absent(&message),
                }
            }
            let found = start.skipped().map(|(count, _)| count);
            assert_eq!(found, skipped, "{messages}");
        }
    }
}
