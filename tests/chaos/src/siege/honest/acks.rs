//! Compares the honest producers' acknowledged records with the broker log.

use std::collections::HashMap;

use serde::Serialize;

use super::record::Record;

/// Of one producer: what became of each of its records, by number.
#[derive(Debug, Default)]
pub struct Acks {
    /// Number of the producer.
    pub producer: u32,
    fates: Vec<Fate>,
    /// Records that the client failed to deliver.
    pub refused: u64,
    /// The error of the first of those.
    pub refusal: Option<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Fate {
    acknowledged: bool,
    found: bool,
}

/// The result of the comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Ledger {
    /// Records that the broker acknowledged.
    pub acknowledged: u64,
    /// Of those, what the log does not have.
    pub lost: u64,
    /// Records that the log has twice.
    pub doubled: u64,
    /// Records whose content differs from what was written.
    pub changed: u64,
    /// Records stored after a later one of their producer and partition.
    pub disordered: u64,
    /// Records that honest clients failed to deliver.
    pub refused: u64,
    /// The error of the first of those.
    pub refusal: Option<String>,
}

impl Acks {
    /// Returns an empty account for `producer`.
    pub fn new(producer: u32) -> Self {
        Self {
            producer,
            ..Self::default()
        }
    }

    /// Records an acknowledgement.
    pub fn acknowledge(&mut self, number: u64) {
        self.fate(number).acknowledged = true;
    }

    fn fate(&mut self, number: u64) -> &mut Fate {
        let index = number as usize;
        if index >= self.fates.len() {
            self.fates.resize(index + 1, Fate::default());
        }
        &mut self.fates[index]
    }
}

/// Checks the broker log against the acknowledgements.
#[derive(Debug)]
pub struct Audit {
    books: HashMap<u32, Acks>,
    /// The last number found, by producer and partition.
    last: HashMap<(u32, i32), u64>,
    ledger: Ledger,
}

impl Audit {
    /// Nothing is read yet.
    pub fn new(books: Vec<Acks>) -> Self {
        Self {
            books: books.into_iter().map(|b| (b.producer, b)).collect(),
            last: HashMap::new(),
            ledger: Ledger::default(),
        }
    }

    /// Checks the next record of a partition.
    pub fn find(&mut self, partition: i32, value: &[u8]) {
        let record = Record::decode(value);
        let book = record.and_then(|record| self.books.get_mut(&record.producer));
        let (Some(record), Some(book)) = (record, book) else {
            self.ledger.changed += 1;
            return;
        };
        let fate = book.fate(record.number);
        if std::mem::replace(&mut fate.found, true) {
            self.ledger.doubled += 1;
            return;
        }
        let place = (record.producer, partition);
        let before = self.last.insert(place, record.number);
        if before.is_some_and(|before| before > record.number) {
            self.ledger.disordered += 1;
        }
    }

    /// Returns the result, after all records were read.
    pub fn close(mut self) -> Ledger {
        for book in self.books.into_values() {
            for fate in book.fates.iter().filter(|fate| fate.acknowledged) {
                self.ledger.acknowledged += 1;
                self.ledger.lost += u64::from(!fate.found);
            }
            self.ledger.refused += book.refused;
            self.ledger.refusal = self.ledger.refusal.or(book.refusal);
        }
        self.ledger
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(number: u64) -> Vec<u8> {
        let (producer, at) = (3, 5);
        Record {
            producer,
            number,
            at,
        }
        .encode()
    }

    #[test]
    fn what_is_lost_doubled_changed_or_out_of_order_is_found() {
        let mut book = Acks::new(3);
        for number in [0, 1, 2, 4] {
            book.acknowledge(number);
        }
        let mut audit = Audit::new(vec![book]);
        // 3 was written and never acknowledged, which happens; 4 is lost.
        for number in [0, 2, 1, 3, 0] {
            audit.find(0, &value(number));
        }
        audit.find(0, b"something else");
        let expected = Ledger {
            acknowledged: 4,
            lost: 1,
            doubled: 1,
            changed: 1,
            disordered: 1,
            ..Ledger::default()
        };
        assert_eq!(audit.close(), expected);
    }
}
