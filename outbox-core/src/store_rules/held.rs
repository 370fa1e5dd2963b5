//! The rows behind which a session parks messages. A relay keeps a key blocked in memory, so it
//! would wait forever for a row that a DBA has deleted.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use crate::delivery::{BlockedKey, Settlement};
use crate::message::{DeliveryState, KeyRef, Seq, StoreError};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The blocking records and the markers that a session has loaded or written.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct HeldKeys {
    blockers: HashSet<Seq>,
    markers: BTreeMap<KeyRef, Seq>,
    has_parked: bool,
    checked: Option<Instant>,
    /// The highest blocker that lay above the cursor when the session opened.
    read_twice: Option<Seq>,
    is_miscounted: bool,
}

impl HeldKeys {
    /// Starts with the `keys` of an opening session. `blockers` are the seqs of its records that
    /// are retrying or dead, and block a key.
    pub fn new(keys: &[BlockedKey], blockers: impl IntoIterator<Item = Seq>) -> Self {
        let marker = |key: &BlockedKey| Some((key.key.clone(), key.marker?));
        Self {
            blockers: blockers.into_iter().collect(),
            markers: keys.iter().filter_map(marker).collect(),
            has_parked: keys.iter().any(|k| k.parked > 0 || k.marker.is_some()),
            ..Self::default()
        }
    }

    /// Notes the `cursor` at which the session opens. If that was set back, pages return blockers
    /// again, and the relay parks each behind itself. The session then ends once it has passed them.
    #[doc(hidden)]
    #[must_use]
    pub fn opened_at(mut self, cursor: Seq) -> Self {
        self.read_twice = self.blockers.iter().copied().max().filter(|&s| s > cursor);
        self
    }

    /// Records a settlement that was written.
    pub fn settled(&mut self, settlement: &Settlement) {
        for seq in &settlement.remove {
            self.blockers.remove(seq);
        }
        for row in &settlement.upsert {
            let can_block = matches!(row.state, DeliveryState::Retrying | DeliveryState::Dead);
            match can_block && row.blocks_key && row.key.is_some() {
                true => self.blockers.insert(row.seq),
                false => self.blockers.remove(&row.seq),
            };
            self.has_parked |= row.state == DeliveryState::Parked;
        }
        for (key, from) in &settlement.markers {
            match from {
                Some(from) => self.markers.insert(key.clone(), *from),
                None => self.markers.remove(key),
            };
        }
        self.has_parked |= !self.markers.is_empty();
        self.is_miscounted |= self.read_twice.is_some_and(|seq| seq <= settlement.through);
    }

    /// Returns the marker of `key`, for a session that finds none in the store.
    pub fn marker(&self, key: &KeyRef) -> Option<Seq> {
        self.markers.get(key).copied()
    }

    /// Returns whether a settle must first pass the number of stored markers to [`Self::restore`].
    pub fn has_markers(&self) -> bool {
        !self.markers.is_empty()
    }

    /// Returns `settlement` with every known marker, if the store has fewer. Without its marker,
    /// the cursor would pass messages that have no record.
    pub fn restore(&self, stored: u64, settlement: &Settlement) -> Option<Settlement> {
        (stored < self.markers.len() as u64).then(|| {
            let known = self.markers.iter();
            let known = known.map(|(key, from)| (key.clone(), Some(*from)));
            Settlement {
                markers: known.chain(settlement.markers.iter().cloned()).collect(),
                ..settlement.clone()
            }
        })
    }

    /// Returns whether the session must pass the number of stored blockers to [`Self::check`].
    pub fn is_due(&self, now: Instant) -> bool {
        let is_old = |checked| now.duration_since(checked) >= CHECK_INTERVAL;
        let waits = self.has_parked && !self.blockers.is_empty();
        self.is_miscounted || waits && self.checked.is_none_or(is_old)
    }

    /// Checks the number of blocking records that the store has.
    ///
    /// # Errors
    /// [`StoreError::Outage`] if one is missing, or was read twice. The next session finds its key
    /// free.
    pub fn check(&mut self, stored: u64, now: Instant) -> Result<(), StoreError> {
        self.checked = Some(now);
        let cause = match self.is_miscounted {
            true => "are above the cursor, as after a restore of the cursor alone",
            false if stored < self.blockers.len() as u64 => "were deleted",
            false => return Ok(()),
        };
        let text = format!(
            "delivery records that blocked keys {cause}; the relay sends the parked messages when \
             it reconnects"
        );
        Err(StoreError::Outage(text.into()))
    }
}
