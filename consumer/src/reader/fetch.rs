//! The result of one fetch, while its records are dispatched.
//!
//! An offset advances only over a [`Covered`] range, which only this module can create. An empty
//! fetch does not prove that a range has no records.

use std::collections::VecDeque;

use outbox_core::{Record, SourceError, Stretch, TopicPartition};

/// A range of offsets that is accounted for. Each offset has no record, or one that was dispatched
/// or deliberately left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Covered {
    from: i64,
    to: i64,
}

impl Covered {
    /// Moves `offset` to the end of this range, unless that would skip unread offsets before it.
    pub(crate) fn advance(self, offset: &mut i64) {
        debug_assert!(
            self.from <= *offset,
            "{self:?} leaves a gap after offset {offset}"
        );
        if self.from <= *offset {
            *offset = self.to.max(*offset);
        }
    }

    /// Returns the offset of the record that [`Fetch::pop`] returned with this range.
    pub(crate) fn record(self) -> i64 {
        self.to - 1
    }

    /// Creates a range without a fetch, for tests.
    #[cfg(test)]
    pub(crate) fn of_test(from: i64, to: i64) -> Self {
        Self { from, to }
    }
}

/// A fetched range of a partition, from the first record that was not taken yet.
#[derive(Debug)]
pub(crate) struct Fetch {
    /// Everything from the offset asked for to here was taken.
    at: i64,
    records: VecDeque<Record>,
    /// The offset after the range, according to the source.
    next: i64,
}

impl Fetch {
    /// Nothing was read yet.
    pub(crate) fn none(at: i64) -> Self {
        let records = VecDeque::new();
        Self {
            at,
            records,
            next: at,
        }
    }

    /// For a source that has deleted the records before `first`.
    pub(crate) fn gone(at: i64, first: i64) -> Self {
        Self {
            next: first.max(at),
            ..Self::none(at)
        }
    }

    /// Validates a source's response to a fetch from `offset`.
    ///
    /// # Errors
    /// The response violates the contract of `Source`, so none of it is reliable.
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
    pub(crate) fn pop(&mut self) -> Option<(Covered, Record)> {
        let record = self.records.pop_front()?;
        let (from, to) = (self.at, record.offset + 1);
        self.at = to;
        Some((Covered { from, to }, record))
    }

    /// Returns the offsets without a record: up to the next record, or to the end of the range.
    pub(crate) fn gap(&self) -> Covered {
        let to = self.front().map_or(self.next, |record| record.offset);
        Covered { from: self.at, to }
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

    fn read(offset: i64, stretch: Stretch) -> Result<Fetch, SourceError> {
        Fetch::new(&record("orders", "", "").partition, offset, stretch)
    }

    #[test]
    fn each_record_accounts_for_the_hole_before_it_and_the_rest_for_the_one_behind() {
        let mut fetch = read(5, stretch(&[7, 8], 12)).expect("in order");
        assert_eq!(fetch.gap(), Covered { from: 5, to: 7 });
        let (covered, _) = fetch.pop().expect("the first");
        assert_eq!((covered, covered.record()), (Covered { from: 5, to: 8 }, 7));
        fetch.pop().expect("the second");
        assert_eq!(fetch.gap(), Covered { from: 9, to: 12 });
        assert!(fetch.is_empty() && fetch.pop().is_none());
    }

    #[test]
    fn an_empty_answer_moves_nothing() {
        let fetch = read(5, stretch(&[], 5)).expect("it may");
        let mut offset = 5;
        fetch.gap().advance(&mut offset);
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
