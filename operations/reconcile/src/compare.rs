//! A merge join of the outbox with all ledgers, each sorted by id.

use std::io;

use outbox_core::Fate;
use uuid::Uuid;

use crate::row::{CommittedRow, SightingRow};
use crate::sorter::Sorted;

/// Receives the results of the join.
pub(crate) trait Findings {
    /// The ledger has the message.
    fn arrived(&mut self, ledger: usize, message: &CommittedRow, seen: &Seen) -> io::Result<()>;
    /// The ledger does not have the message.
    fn absent(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()>;
    /// Every ledger was asked about the last message.
    fn finished(&mut self) -> io::Result<()> {
        Ok(())
    }
    /// The ledger has a message that was not read in the outbox.
    fn unmatched(&mut self, ledger: usize, seen: &Seen) -> io::Result<()>;
}

/// All that a ledger has of one id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    pub id: Uuid,
    /// How often it is there.
    pub times: u64,
    /// When it arrived first.
    pub arrived_at: Option<i64>,
    /// It appears only among the dead letters.
    pub dead: bool,
    /// Every copy may come from another store.
    pub may_be_foreign: bool,
}

/// Reports every message of every ledger to `findings`.
pub(crate) fn compare(
    mut committed: Sorted<CommittedRow>,
    mut ledgers: Vec<Sorted<SightingRow>>,
    findings: &mut impl Findings,
) -> io::Result<()> {
    while let Some((message, copies)) = next_committed(&mut committed)? {
        for (at, ledger) in ledgers.iter_mut().enumerate() {
            while let Some(seen) = next(ledger, |id| id < message.id)? {
                if !seen.may_be_foreign {
                    findings.unmatched(at, &seen)?;
                }
            }
            match next(ledger, |id| id == message.id)? {
                Some(mut seen) => {
                    // Each of them may be there once.
                    seen.times -= (copies - 1).min(seen.times.saturating_sub(1));
                    findings.arrived(at, &message, &seen)?;
                }
                None => findings.absent(at, &message)?,
            }
        }
        findings.finished()?;
    }
    for (at, ledger) in ledgers.iter_mut().enumerate() {
        while let Some(seen) = next(ledger, |_| true)? {
            if !seen.may_be_foreign {
                findings.unmatched(at, &seen)?;
            }
        }
    }
    Ok(())
}

/// Returns the next message, and how many were committed with its id. An inbox applies only one of
/// those. Whatever their order, this picks the one whose absence would count as missing.
fn next_committed(committed: &mut Sorted<CommittedRow>) -> io::Result<Option<(CommittedRow, u64)>> {
    let Some(mut message) = committed.next()? else {
        return Ok(None);
    };
    let mut copies = 1;
    while committed.peek().is_some_and(|next| next.id == message.id) {
        let Some(next) = committed.next()? else { break };
        copies += 1;
        if weight(next.fate) > weight(message.fate) {
            message = next;
        }
    }
    Ok(Some((message, copies)))
}

fn weight(fate: Fate) -> u8 {
    match fate {
        Fate::Elsewhere => 0,
        Fate::Waiting | Fate::Dead | Fate::Expired | Fate::Discarded => 1,
        Fate::SentLately => 2,
        Fate::Sent => 3,
    }
}

/// Merges all rows of the next id, if that id is `wanted`.
fn next(
    ledger: &mut Sorted<SightingRow>,
    wanted: impl Fn(Uuid) -> bool,
) -> io::Result<Option<Seen>> {
    let Some(first) = ledger.peek().copied().filter(|row| wanted(row.id)) else {
        return Ok(None);
    };
    let mut seen = Seen {
        id: first.id,
        times: 0,
        arrived_at: None,
        dead: true,
        may_be_foreign: true,
    };
    while ledger.peek().is_some_and(|row| row.id == first.id) {
        let Some(row) = ledger.next()? else { break };
        // A dead letter that was applied since is no second arrival.
        seen.times += u64::from(!row.dead);
        seen.dead &= row.dead;
        seen.may_be_foreign &= row.may_be_foreign;
        seen.arrived_at = match (seen.arrived_at, row.arrived_at) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
    }
    Ok(Some(seen))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::row::Row;
    use crate::sorter::Sorter;

    /// The results by ledger and id: whether the outbox has it, and how often the ledger does.
    #[derive(Debug, Default, PartialEq)]
    struct Joined(BTreeMap<(usize, Uuid), (bool, u64)>);

    impl Joined {
        fn note(&mut self, ledger: usize, id: Uuid, known: bool, times: u64) -> io::Result<()> {
            assert_eq!(
                self.0.insert((ledger, id), (known, times)),
                None,
                "told twice"
            );
            Ok(())
        }
    }

    impl Findings for Joined {
        fn arrived(
            &mut self,
            ledger: usize,
            message: &CommittedRow,
            seen: &Seen,
        ) -> io::Result<()> {
            self.note(ledger, message.id, true, seen.times)
        }
        fn absent(&mut self, ledger: usize, message: &CommittedRow) -> io::Result<()> {
            self.note(ledger, message.id, true, 0)
        }
        fn unmatched(&mut self, ledger: usize, seen: &Seen) -> io::Result<()> {
            self.note(ledger, seen.id, false, seen.times)
        }
    }

    fn sorted<R: Row>(rows: impl IntoIterator<Item = R>) -> Sorted<R> {
        let mut sorter = Sorter::with_runs_of(7);
        for row in rows {
            sorter.push(row).expect("written");
        }
        sorter.sorted().expect("sorted")
    }

    proptest! {
        /// Compares the join with an in-memory model.
        #[test]
        fn every_message_of_every_ledger_is_met_once(
            committed in prop::collection::btree_set(0_u8..60, 0..60),
            ledgers in prop::collection::vec(prop::collection::vec(0_u8..60, 0..90), 0..4),
        ) {
            let id = |n: u8| Uuid::from_u128(n.into());
            let message = |n: &u8| CommittedRow {
                id: id(*n), seq: 1, created_at: 0, topic: 0, fate: Fate::Sent,
            };
            let sighting = |n: &u8| SightingRow { id: id(*n), arrived_at: None, dead: false, may_be_foreign: false };
            let mut met = Joined::default();
            let sightings = ledgers.iter().map(|l| sorted(l.iter().map(sighting))).collect();
            compare(sorted(committed.iter().map(message)), sightings, &mut met).expect("compared");
            let mut expected = Joined::default();
            for (at, ledger) in ledgers.iter().enumerate() {
                for n in &committed {
                    expected.0.insert((at, id(*n)), (true, 0));
                }
                for n in ledger {
                    expected.0.entry((at, id(*n))).or_insert((false, 0)).1 += 1;
                }
            }
            prop_assert_eq!(met, expected);
        }
    }
}
