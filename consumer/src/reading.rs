//! What a source said of a partition, while it is handed out.
//!
//! Offsets move by evidence alone, and this is where evidence comes from: [`Passed`] can be made by
//! nothing else. That no record came is none.

use std::collections::VecDeque;

use outbox_core::{Record, SourceError, Stretch, TopicPartition};

/// Everything that a source holds for consumers from one offset up to another is accounted for: it is a
/// record that was handed out or left out on purpose, or there is nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Passed {
    from: i64,
    to: i64,
}

impl Passed {
    /// Moves `offset` behind this, if it reaches this far: never over something that nobody has seen.
    pub(crate) fn advance(self, offset: &mut i64) {
        debug_assert!(
            self.from <= *offset,
            "{self:?} leaves a gap after offset {offset}"
        );
        if self.from <= *offset {
            *offset = self.to.max(*offset);
        }
    }

    /// The offset of the record that this ends with, for one that was taken.
    pub(crate) fn record(self) -> i64 {
        self.to - 1
    }

    /// Evidence out of nothing, for tests of what moves by it.
    #[cfg(test)]
    pub(crate) fn of_test(from: i64, to: i64) -> Self {
        Self { from, to }
    }
}

/// A stretch of a partition, from the first record that was not taken yet.
#[derive(Debug)]
pub(crate) struct Reading {
    /// Everything from the offset asked for to here was taken.
    at: i64,
    records: VecDeque<Record>,
    /// What the source says of the end of it.
    next: i64,
}

impl Reading {
    /// Nothing was read yet.
    pub(crate) fn none(at: i64) -> Self {
        let records = VecDeque::new();
        Self {
            at,
            records,
            next: at,
        }
    }

    /// The source says that it holds nothing before `first` any more.
    pub(crate) fn gone(at: i64, first: i64) -> Self {
        Self {
            next: first.max(at),
            ..Self::none(at)
        }
    }

    /// What a source answered when it was asked for `offset`.
    ///
    /// # Errors
    /// When it breaks the contract: then nothing of it can be relied on.
    pub(crate) fn new(
        of: &TopicPartition,
        offset: i64,
        stretch: Stretch,
    ) -> Result<Self, SourceError> {
        let Stretch { records, next, .. } = stretch;
        let mut least = offset;
        for record in &records {
            if record.offset < least || record.offset >= next {
                return Err(contradiction(of, offset, next, record.offset));
            }
            least = record.offset + 1;
        }
        if next < offset {
            return Err(contradiction(of, offset, next, next));
        }
        Ok(Self {
            at: offset,
            records: records.into(),
            next,
        })
    }

    /// The next record.
    pub(crate) fn front(&self) -> Option<&Record> {
        self.records.front()
    }

    /// Whether no record is left.
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Takes the next record.
    pub(crate) fn pop(&mut self) -> Option<(Passed, Record)> {
        let record = self.records.pop_front()?;
        let (from, to) = (self.at, record.offset + 1);
        self.at = to;
        Some((Passed { from, to }, record))
    }

    /// What has no record: up to the next one, or to the end of what the source spoke of.
    pub(crate) fn gap(&self) -> Passed {
        let to = self.front().map_or(self.next, |record| record.offset);
        Passed { from: self.at, to }
    }
}

fn contradiction(of: &TopicPartition, offset: i64, next: i64, wrong: i64) -> SourceError {
    SourceError::Permanent(format!(
        "a fetch from offset {offset} of {} partition {} returned next offset {next} and an \
         invalid offset {wrong}: offsets must increase within that range. Hint: fix the Source \
         implementation",
        of.topic, of.partition
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::record;

    fn stretch(offsets: &[i64], next: i64) -> Stretch {
        let at = |&offset| Record {
            offset,
            ..record("orders", "k", "")
        };
        let records = offsets.iter().map(at).collect();
        Stretch {
            records,
            next,
            ended: false,
        }
    }

    fn read(offset: i64, stretch: Stretch) -> Result<Reading, SourceError> {
        Reading::new(&record("orders", "", "").partition, offset, stretch)
    }

    #[test]
    fn each_record_accounts_for_the_hole_before_it_and_the_rest_for_the_one_behind() {
        let mut reading = read(5, stretch(&[7, 8], 12)).expect("in order");
        assert_eq!(reading.gap(), Passed { from: 5, to: 7 });
        let (passed, _) = reading.pop().expect("the first");
        assert_eq!((passed, passed.record()), (Passed { from: 5, to: 8 }, 7));
        reading.pop().expect("the second");
        assert_eq!(reading.gap(), Passed { from: 9, to: 12 });
        assert!(reading.is_empty() && reading.pop().is_none());
    }

    #[test]
    fn an_empty_answer_moves_nothing() {
        let reading = read(5, stretch(&[], 5)).expect("it may");
        let mut offset = 5;
        reading.gap().advance(&mut offset);
        assert_eq!(offset, 5);
    }

    #[test]
    fn an_answer_that_contradicts_itself_is_an_error() {
        for wrong in [
            stretch(&[4], 6),
            stretch(&[6, 6], 8),
            stretch(&[7, 6], 8),
            stretch(&[6], 6),
            stretch(&[], 4),
        ] {
            let error = read(5, wrong.clone()).expect_err("it cannot be");
            assert!(matches!(error, SourceError::Permanent(_)), "{wrong:?}");
        }
    }
}
