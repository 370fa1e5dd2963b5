//! The messages that a destination has recently published, as its transactions recorded them.

use std::collections::{BTreeMap, VecDeque};

use outbox_core::limits::UNSETTLED_MAX;
use outbox_core::{Pending, Seq, Stopped};
use uuid::Uuid;

use crate::work::Identity;

/// The first byte of a record. Any other value comes from a newer release.
const VERSION: u8 = 1;
const HEAD: usize = 1 + 8 + 16;
/// The bytes for each message.
pub(super) const ENTRY: usize = 8 + 4 + 16;

/// The record that each transaction writes together with its messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The epoch of the relay's lease.
    pub epoch: i64,
    /// The session that wrote it. Each session has a new ID.
    pub session: Uuid,
    /// The transaction's messages. Empty for a claim.
    pub messages: Vec<Identity>,
}

impl Position {
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD + ENTRY * self.messages.len());
        bytes.push(VERSION);
        bytes.extend(self.epoch.to_be_bytes());
        bytes.extend(self.session.as_bytes());
        for (seq, redelivery, id) in &self.messages {
            bytes.extend(seq.to_be_bytes());
            bytes.extend(redelivery.to_be_bytes());
            bytes.extend(id.as_bytes());
        }
        bytes
    }

    /// Returns `None` if `bytes` are not a position of this version.
    pub fn of_bytes(bytes: &[u8]) -> Option<Self> {
        let (&VERSION, rest) = bytes.split_first()? else {
            return None;
        };
        let (epoch, rest) = rest.split_first_chunk()?;
        let (session, mut rest) = rest.split_first_chunk()?;
        let mut messages = Vec::with_capacity(rest.len() / ENTRY);
        while !rest.is_empty() {
            let (seq, behind) = rest.split_first_chunk()?;
            let (redelivery, behind) = behind.split_first_chunk()?;
            let (id, behind) = behind.split_first_chunk()?;
            messages.push((
                i64::from_be_bytes(*seq),
                u32::from_be_bytes(*redelivery),
                Uuid::from_bytes(*id),
            ));
            rest = behind;
        }
        Some(Self {
            epoch: i64::from_be_bytes(*epoch),
            session: Uuid::from_bytes(*session),
            messages,
        })
    }
}

/// The last messages of one store and destination.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    /// The newest epoch that has published or claimed.
    epoch: Option<i64>,
    highest: Option<Seq>,
    /// The highest seq in the positions that were not read.
    skipped: Option<Seq>,
    known: BTreeMap<(Seq, u32), Uuid>,
    /// The same messages, in the order of their eviction.
    order: VecDeque<(Seq, u32)>,
}

/// What remains of [`Positions`] without their messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    epoch: Option<i64>,
    highest: Option<Seq>,
}

impl Positions {
    /// Continues after the positions that `summary` stands for.
    pub(super) fn after(summary: Summary) -> Self {
        Self {
            epoch: summary.epoch,
            highest: summary.highest,
            skipped: summary.highest,
            ..Self::default()
        }
    }

    pub(super) fn summary(&self) -> Summary {
        Summary {
            epoch: self.epoch,
            highest: self.highest,
        }
    }

    /// Whether no relay has claimed or published.
    pub fn is_empty(&self) -> bool {
        self.epoch.is_none()
    }

    /// Whether [`Self::has`] can decide about `message`.
    pub fn covers(&self, message: &Pending) -> bool {
        Some(message.seq) > self.skipped
    }

    pub fn add(&mut self, position: &Position) {
        self.epoch = self.epoch.max(Some(position.epoch));
        for &(seq, redelivery, id) in &position.messages {
            self.highest = self.highest.max(Some(seq));
            if self.known.insert((seq, redelivery), id).is_none() {
                self.order.push_back((seq, redelivery));
            }
        }
        while self.order.len() > UNSETTLED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }

    /// Whether `message` was published.
    ///
    /// # Errors
    /// If another message was published with this seq: the store was restored from a backup.
    pub fn has(&self, message: &Pending) -> Result<bool, Stopped> {
        let (seq, redelivery, id) = message.identity();
        let is_new = Some(seq) > self.highest;
        match (!is_new)
            .then(|| self.known.get(&(seq, redelivery)))
            .flatten()
        {
            None => Ok(false),
            Some(known) if *known == id => Ok(true),
            Some(_) => Err(Stopped::Forked { seq }),
        }
    }

    /// # Errors
    /// If a relay with a newer epoch than `epoch` has published, or a seq above `last_seq` is
    /// published.
    pub fn expect(&self, epoch: i64, last_seq: Option<Seq>) -> Result<(), Stopped> {
        let newer = self.epoch.filter(|newest| *newest > epoch);
        if newer.is_some() {
            return Err(Stopped::Fenced { newer });
        }
        match self.highest.zip(last_seq) {
            Some((highest, last)) if highest > last => Err(Stopped::Forked { seq: highest }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use outbox_broker_kit::testing::pending;

    use super::*;

    fn position(epoch: i64, messages: &[&Pending]) -> Position {
        Position {
            epoch,
            session: Uuid::now_v7(),
            messages: messages.iter().map(|message| message.identity()).collect(),
        }
    }

    #[test]
    fn a_position_comes_back_as_it_was_written_and_nothing_else_does() {
        let (one, two) = (pending(i64::MAX, "a", None), pending(1, "a", None));
        let position = position(7, &[&one, &two]);
        let bytes = position.to_bytes();
        assert_eq!(Position::of_bytes(&bytes), Some(position));
        for cut in (1..bytes.len()).filter(|cut| *cut < HEAD || !(cut - HEAD).is_multiple_of(ENTRY))
        {
            assert_eq!(Position::of_bytes(&bytes[..cut]), None, "{cut}");
        }
        assert_eq!(Position::of_bytes(&[&[2], &bytes[1..]].concat()), None);
    }

    #[test]
    fn a_message_is_known_by_all_that_names_it() {
        let message = pending(5, "a", None);
        let mut positions = Positions::default();
        positions.add(&position(1, &[&message]));
        assert_eq!(positions.has(&message), Ok(true));
        let again = Pending {
            redelivery: 1,
            ..message
        };
        assert_eq!(positions.has(&again), Ok(false), "it was asked for again");
        let other = pending(5, "a", None);
        assert_eq!(positions.has(&other), Err(Stopped::Forked { seq: 5 }));
        assert_eq!(
            positions.expect(1, Some(4)),
            Err(Stopped::Forked { seq: 5 })
        );
        assert_eq!(positions.expect(1, Some(5)), Ok(()));
        assert_eq!(
            positions.expect(0, None),
            Err(Stopped::Fenced { newer: Some(1) })
        );
    }

    #[test]
    fn as_many_as_may_be_unsettled_are_remembered_and_no_more() {
        let mut positions = Positions::default();
        let messages: Vec<_> = (0..=UNSETTLED_MAX as i64)
            .map(|n| pending(n, "a", None))
            .collect();
        for message in &messages {
            positions.add(&position(1, &[message]));
        }
        let known = messages
            .iter()
            .filter(|message| positions.has(message) == Ok(true));
        assert_eq!(known.count(), UNSETTLED_MAX);
        assert_eq!(positions.known.len(), UNSETTLED_MAX);
    }
}
