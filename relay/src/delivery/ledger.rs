//! What the next settle writes.
//!
//! A message above the cursor must have no delivery record, or the next leader would read it twice.
//! So each page is a unit that holds back its changes until all its jobs are accounted for, and
//! units close in order. A scan after a marker is a unit too.

use std::collections::{BTreeMap, VecDeque};

use chrono::{DateTime, Utc};
use outbox_core::{DeliveryState, Exception, KeyRef, Pending, Seq, Settlement};

/// Changes that are written together.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The latest change of each delivery record. `None` deletes it.
    pub rows: BTreeMap<Seq, Option<Exception>>,
    pub markers: BTreeMap<KeyRef, Option<Seq>>,
    pub late: Vec<Seq>,
    pub requests: Vec<i64>,
    pub released: Released,
}

/// What takes effect in memory only when the changes are written.
#[derive(Debug, Default)]
pub(super) struct Released {
    /// Records that may be read again.
    pub seqs: Vec<Seq>,
    /// Keys that continue after a dead message. Before the write, a crash would send it again.
    pub keys: Vec<KeyRef>,
}

impl Changes {
    pub fn upsert(&mut self, row: Exception) {
        self.rows.insert(row.seq, Some(row));
    }

    fn has_records(&self) -> bool {
        let has_rows = !self.rows.is_empty() || !self.markers.is_empty();
        has_rows || !self.requests.is_empty() || !self.released.seqs.is_empty()
    }

    fn append(&mut self, later: Self) {
        self.rows.extend(later.rows);
        self.markers.extend(later.markers);
        self.late.extend(later.late);
        self.released.seqs.extend(later.released.seqs);
        self.released.keys.extend(later.released.keys);
    }
}

/// Identifies a unit. Jobs that were read from their records have [`NO_UNIT`].
pub(super) type UnitId = u64;
pub(super) const NO_UNIT: UnitId = 0;

#[derive(Debug, Default)]
pub(super) struct Unit {
    /// The cursor after it.
    through: Option<Seq>,
    messages: usize,
    /// Jobs that are neither finished nor recorded.
    pending: usize,
    /// When its first message was enqueued, late ones aside.
    pub oldest: Option<DateTime<Utc>>,
    changes: Changes,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    units: VecDeque<Unit>,
    /// The id of the last unit that was closed or dropped.
    closed: UnitId,
    /// The last unit of which the broker has seen something.
    pub begun: UnitId,
    through: Option<Seq>,
    ready: Changes,
    /// Messages of open units, and of closed ones that are not settled.
    pub open_messages: usize,
    pub closed_messages: usize,
}

impl Ledger {
    pub fn open(&mut self, through: Option<Seq>, messages: usize) -> UnitId {
        self.open_messages += messages;
        self.units.push_back(Unit {
            through,
            messages,
            ..Unit::default()
        });
        self.closed + self.units.len() as u64
    }

    pub fn unit(&mut self, id: UnitId) -> Option<&mut Unit> {
        self.units
            .get_mut(id.checked_sub(self.closed + 1)? as usize)
    }

    /// Returns where the changes of a job of unit `id` go.
    pub fn changes(&mut self, id: UnitId) -> &mut Changes {
        let index = id.checked_sub(self.closed + 1);
        match index.and_then(|index| self.units.get_mut(index as usize)) {
            Some(unit) => &mut unit.changes,
            None => &mut self.ready,
        }
    }

    /// Returns the keys that the next settle frees.
    pub fn released_keys(&self) -> &[KeyRef] {
        &self.ready.released.keys
    }

    /// Keeps the unit open for one more job.
    pub fn hold_open(&mut self, id: UnitId) {
        if let Some(unit) = self.unit(id) {
            unit.pending += 1;
        }
    }

    /// Records that a job of the unit no longer holds the cursor.
    pub fn accounted(&mut self, id: UnitId) {
        if let Some(unit) = self.unit(id) {
            unit.pending -= 1;
        }
    }

    /// Closes the leading units that are accounted for.
    pub fn close(&mut self) {
        while let Some(unit) = self.units.pop_front_if(|unit| unit.pending == 0) {
            self.closed += 1;
            self.through = unit.through.or(self.through);
            self.open_messages -= unit.messages;
            self.closed_messages += unit.messages;
            self.ready.append(unit.changes);
        }
    }

    /// Drops the open units. The next session reads their messages again.
    pub fn drop_open(&mut self) {
        self.closed += self.units.len() as u64;
        self.units.clear();
        self.open_messages = 0;
    }

    pub fn has_open(&self) -> bool {
        !self.units.is_empty()
    }

    pub fn oldest(&self) -> Option<DateTime<Utc>> {
        self.units.iter().find_map(|unit| unit.oldest)
    }

    /// Returns whether there is nothing to write now.
    pub fn is_empty(&self) -> bool {
        self.through.is_none() && self.ready.late.is_empty() && !self.is_urgent()
    }

    /// Returns whether records wait to be written. They are read back from the store.
    pub fn is_urgent(&self) -> bool {
        self.ready.has_records()
    }

    /// Returns the next settlement. `cursor` is where the last one ended.
    pub fn take(&mut self, cursor: Seq) -> (Settlement, Released) {
        let changes = std::mem::take(&mut self.ready);
        self.closed_messages = 0;
        let removed = changes.rows.iter().filter(|(_, row)| row.is_none());
        let settlement = Settlement {
            through: self.through.take().unwrap_or(cursor),
            late: changes.late,
            remove: removed.map(|(seq, _)| *seq).collect(),
            upsert: changes.rows.into_values().flatten().collect(),
            markers: changes.markers.into_iter().collect(),
            requests: changes.requests,
        };
        (settlement, changes.released)
    }
}

#[cfg(debug_assertions)]
impl Ledger {
    /// Returns how many jobs each unit waits for, if any.
    pub fn pending(&self) -> BTreeMap<UnitId, usize> {
        let counts = self.units.iter().map(|unit| unit.pending);
        let units = (self.closed + 1..).zip(counts);
        units.filter(|(_, count)| *count > 0).collect()
    }

    /// Recounts [`Self::open_messages`].
    pub fn count_open_messages(&self) -> usize {
        self.units.iter().map(|unit| unit.messages).sum()
    }

    /// Returns how many records the coming settles release.
    pub fn count_released(&self) -> usize {
        let open = self.units.iter().map(|unit| &unit.changes);
        let all = open.chain([&self.ready]);
        all.map(|changes| changes.released.seqs.len()).sum()
    }
}

/// Returns a delivery record for `message` in `state`.
pub(crate) fn row(message: &Pending, state: DeliveryState) -> Exception {
    Exception {
        seq: message.seq,
        topic: message.topic.clone(),
        key: message.key.clone(),
        state,
        attempts: message.attempts,
        next_attempt: None,
        last_error: None,
        redelivery: message.redelivery,
        blocks_key: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exception(seq: Seq) -> Exception {
        Exception {
            seq,
            topic: "t".into(),
            key: None,
            state: DeliveryState::Dead,
            attempts: 1,
            next_attempt: None,
            last_error: None,
            redelivery: 0,
            blocks_key: false,
        }
    }

    #[test]
    fn rows_are_written_only_with_the_cursor_that_passes_them() {
        let mut ledger = Ledger::default();
        let (first, second) = (ledger.open(Some(5), 1), ledger.open(Some(9), 1));
        ledger.hold_open(first);
        ledger.changes(second).upsert(exception(7));
        ledger.close();
        assert!(ledger.is_empty());
        ledger.accounted(first);
        ledger.close();
        let settlement = ledger.take(0).0;
        assert_eq!(settlement.through, 9);
        assert_eq!(settlement.upsert, [exception(7)]);
    }

    #[test]
    fn late_message_waits_for_the_next_ordinary_settle() {
        let mut ledger = Ledger::default();
        ledger.changes(NO_UNIT).late.push(1);
        assert!(!ledger.is_urgent() && !ledger.is_empty());
        assert_eq!(ledger.take(0).0.late, [1]);
    }

    #[test]
    fn any_other_change_makes_a_settle_urgent() {
        let changes: [fn(&mut Changes); 3] = [
            |changes| changes.upsert(exception(1)),
            |changes| changes.requests.push(1),
            |changes| changes.released.seqs.push(1),
        ];
        for change in changes {
            let mut ledger = Ledger::default();
            change(ledger.changes(NO_UNIT));
            assert!(ledger.is_urgent(), "{ledger:?}");
            ledger.take(0);
            assert!(ledger.is_empty());
        }
    }
}
