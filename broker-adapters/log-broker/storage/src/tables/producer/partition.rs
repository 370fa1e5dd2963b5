//! All producers of one partition, and what they left open or aborted.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{Bounds, Producer, ProducerBatch, ProducerDescription, ProducerState};
use crate::batch::{BatchHeader, marker_commits};

/// The producer state of a partition. It derives only from durable batches, so a replay rebuilds
/// it.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    by_id: HashMap<i64, ProducerState>,
    /// The producers that first appended since the last `take_newcomers`.
    newcomers: Vec<i64>,
    /// First offset of each open transaction → its producer.
    open: BTreeMap<i64, i64>,
    /// In order of their markers.
    aborted: Vec<Aborted>,
}

/// A transaction that was aborted: its records are not for readers of committed ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Aborted {
    pub producer_id: i64,
    pub first_offset: i64,
    /// Offset of the marker.
    pub last_offset: i64,
    /// The last stable offset after the abort. No transaction aborted later begins before it.
    pub stable: i64,
}

/// The form of a producer in a checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProducerRecord {
    id: i64,
    epoch: i16,
    appended_ms: i64,
    transaction: Option<i64>,
    #[serde(default)]
    began: i32,
    batches: Vec<(i32, i32, i64)>,
}

impl Producers {
    /// What is known of a producer.
    pub fn get(&self, id: i64) -> Option<&ProducerState> {
        self.by_id.get(&id)
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// The aborted transactions that are remembered, the latest at the end.
    pub fn aborted(&self) -> &[Aborted] {
        &self.aborted
    }

    /// Notes a durable batch that has a producer. `bytes` starts with it.
    pub fn note(&mut self, header: &BatchHeader, bytes: &[u8], wall_ms: i64) {
        let Producer { id, epoch } = header.producer();
        let state = self.by_id.entry(id).or_insert_with(|| {
            self.newcomers.push(id);
            ProducerState::new(epoch)
        });
        state.appended_ms = state.appended_ms.max(wall_ms);
        if let Some(batch) = ProducerBatch::of(header) {
            let was_open = state.transaction.is_some();
            state.push(&batch, header.base_offset);
            if !was_open && state.transaction.is_some() {
                self.open.insert(header.base_offset, id);
            }
        } else if let Some(commits) = marker_commits(bytes) {
            state.enter(epoch);
            if let Some(first_offset) = state.transaction.take() {
                self.open.remove(&first_offset);
                if !commits {
                    self.note_aborted(id, first_offset, header.base_offset, header.next_offset());
                }
            }
        }
    }

    /// Treats every open transaction as aborted, because nothing will end it. There are no markers,
    /// so everything up to `end` is stable.
    pub fn abort_open(&mut self, end: i64) {
        while let Some((first_offset, id)) = self.open.pop_first() {
            if let Some(state) = self.by_id.get_mut(&id) {
                state.transaction = None;
            }
            self.note_aborted(id, first_offset, end, end);
        }
    }

    /// `end` is the last stable offset if no transaction is open.
    fn note_aborted(&mut self, producer_id: i64, first_offset: i64, last_offset: i64, end: i64) {
        self.aborted.push(Aborted {
            producer_id,
            first_offset,
            last_offset,
            stable: self.first_open().unwrap_or(end),
        });
    }

    /// The first offset of each open transaction, and its producer.
    pub fn open(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.open.iter().map(|(first, id)| (*first, *id))
    }

    /// First offset of the oldest open transaction.
    pub fn first_open(&self) -> Option<i64> {
        self.open.keys().next().copied()
    }

    /// The aborted transactions that have records from `offset` to `upper`, without the latter.
    pub fn aborted_within(&self, offset: i64, upper: i64) -> Vec<Aborted> {
        let behind = self.aborted.partition_point(|a| a.last_offset < offset);
        let mut found = Vec::new();
        for aborted in &self.aborted[behind..] {
            if aborted.first_offset < upper {
                found.push(*aborted);
            }
            if aborted.stable >= upper {
                break;
            }
        }
        found
    }

    /// Forgets the aborted transactions that end before `start`. Producers stay: a batch that is
    /// sent again is a duplicate also when its records are gone.
    pub fn trim(&mut self, start: i64) {
        let gone = self.aborted.partition_point(|a| a.last_offset < start);
        self.aborted.drain(..gone);
    }

    /// Removes the aborted transactions whose markers were in this range, after compaction removed
    /// their records.
    pub fn forget_aborted(&mut self, markers: Range<i64>) {
        self.aborted.retain(|a| !markers.contains(&a.last_offset));
    }

    /// Evicts the producers without an open transaction that have been idle since `bound_ms` or
    /// exceed their owner's share. Calls `on_evict` with each one and the time of its last append.
    pub fn forget_idle(
        &mut self,
        bound_ms: i64,
        bounds: &Bounds,
        mut on_evict: impl FnMut(Producer, i64),
    ) {
        self.by_id.retain(|&id, state| {
            let (epoch, ms) = (state.epoch, state.appended_ms);
            let stays = state.transaction.is_some() || (ms > bound_ms && !bounds.forget(id, ms));
            if !stays {
                on_evict(Producer { id, epoch }, ms);
            }
            stays
        });
    }

    /// Each producer with nothing open, and when it has last appended.
    pub fn idle_since(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        let idle = self.by_id.iter().filter(|(_, s)| s.transaction.is_none());
        idle.map(|(id, state)| (*id, state.appended_ms))
    }

    /// The ids of all.
    pub fn ids(&self) -> impl Iterator<Item = i64> {
        self.by_id.keys().copied()
    }

    /// Returns the producers that first appended since the last call.
    pub fn take_newcomers(&mut self) -> Vec<i64> {
        std::mem::take(&mut self.newcomers)
    }

    /// Every producer, by id.
    pub fn describe(&self) -> Vec<ProducerDescription> {
        let mut all: Vec<_> = self
            .by_id
            .iter()
            .map(|(&id, state)| ProducerDescription {
                producer: Producer {
                    id,
                    epoch: state.epoch,
                },
                last_sequence: state.last_sequence(),
                appended_ms: state.appended_ms,
                transaction_first_offset: state.transaction,
            })
            .collect();
        all.sort_unstable_by_key(|d| d.producer);
        all
    }

    /// Converts to checkpoint records.
    pub fn to_records(&self) -> (Vec<ProducerRecord>, Vec<Aborted>) {
        let record = |(&id, state): (&i64, &ProducerState)| ProducerRecord {
            id,
            epoch: state.epoch,
            appended_ms: state.appended_ms,
            transaction: state.transaction,
            began: state.began,
            batches: state.batches().collect(),
        };
        (
            self.by_id.iter().map(record).collect(),
            self.aborted.clone(),
        )
    }

    /// Restores from checkpoint records.
    pub fn from_records(producers: &[ProducerRecord], aborted: &[Aborted]) -> Self {
        let mut all = Self {
            aborted: aborted.to_vec(),
            ..Self::default()
        };
        for record in producers {
            let mut state = ProducerState::new(record.epoch);
            for &(first, last, first_offset) in &record.batches {
                let producer = Producer {
                    id: record.id,
                    epoch: record.epoch,
                };
                let batch = ProducerBatch {
                    producer,
                    first,
                    last,
                    transactional: false,
                };
                state.push(&batch, first_offset);
            }
            state.appended_ms = record.appended_ms;
            (state.transaction, state.began) = (record.transaction, record.began);
            all.open
                .extend(record.transaction.map(|at| (at, record.id)));
            all.by_id.insert(record.id, state);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_see_all_transactions_that_were_aborted_together() {
        let mut producers = Producers {
            open: BTreeMap::from([(10, 7), (20, 8), (30, 9)]),
            ..Producers::default()
        };
        producers.abort_open(100);
        let firsts = |from, upper| -> Vec<i64> {
            let found = producers.aborted_within(from, upper);
            found.iter().map(|aborted| aborted.first_offset).collect()
        };
        assert_eq!(firsts(0, 100), [10, 20, 30]);
        assert_eq!(firsts(0, 20), [10]);
        assert_eq!(producers.first_open(), None);
    }
}
