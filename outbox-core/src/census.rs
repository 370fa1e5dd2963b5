//! Computes the [`Tally`] of each destination. For the stores of this workspace only.
//!
//! A store describes where messages may be ([`Outline`]), and reads the first rows of ranges
//! ([`Census::probe`]), all in one snapshot. This module decides what is read, and adds it up.

mod estimate;

use async_trait::async_trait;

use crate::admin::{Counting, Figure, Tally};
use crate::health::Count;
use crate::message::{DeliveryState, Seq, StoreError};
use estimate::{Estimate, estimate};

/// The rows of each kind that are counted for a destination. More are estimated.
const ROWS: i64 = 10_000;

/// This many destinations with a large backlog get [`ROWS`] each, and more divide them. A row costs
/// about 3 µs, so a thousand full samples would keep a server busy for half a minute.
const FULL_SAMPLES: i64 = 20;

/// A smaller sample would say little about a rare topic.
const ROWS_MIN: i64 = 500;

/// The first delivery records whose messages are read for their age.
const AGED_ROWS: i64 = 100;

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Everything, with this precision.
    All(Counting),
    /// What [`Admin::status`](crate::Admin::status) has: a bounded count of the unread messages,
    /// and every delivery record.
    Records,
}

impl Depth {
    /// Returns the most rows of the message table that are read for one count.
    pub fn rows(self) -> i64 {
        match self {
            Self::All(Counting::Exact) => i64::MAX,
            _ => ROWS,
        }
    }
}

/// Where the messages of one destination may be. Ranges include both ends, and may be empty.
#[derive(Clone, Debug, Default)]
pub struct Outline {
    /// The destination.
    pub destination: String,
    /// The holder of its lease.
    pub owner: Option<String>,
    /// The ranges for [`Part::Unread`].
    pub unread: Vec<(Seq, Seq)>,
    /// Unread rows that the store has counted itself, because they have no seq yet.
    pub unsequenced: Probe,
    /// From its first marker through its cursor.
    pub followers: Option<(Seq, Seq)>,
    /// Its markers.
    pub markers: u64,
    /// It has delivery records.
    pub has_records: bool,
    /// The seqs in its unapplied resends, including repeated ones.
    pub resent: u64,
}

/// The rows that a probe reads, and which of them it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Messages by seq. It finds the routed ones that are not settled and due. Those that are not
    /// due are `later`.
    Unread,
    /// Messages by seq. It finds the routed, settled ones at or after the marker of their key that
    /// have no delivery record and no `deliver_after`.
    Followers,
    /// Delivery records of one state, by seq. It finds all, and no age.
    Records,
    /// Scheduled records by seq. It finds the due ones, and the others are `later`.
    Scheduled,
    /// Records that are due, earliest first, whatever the range. It finds the scheduled ones.
    Due,
    /// Records of one state by seq, with their messages. It finds those that were due when they
    /// were enqueued, and not resent. The age is that of the oldest of all.
    Ages,
    /// The first retrying, parked and dead records, that many of each, and all markers. It finds
    /// the blocked keys.
    Keys,
    /// The seqs of unapplied resends, oldest first. It finds the distinct messages that do not wait
    /// for another reason.
    Resent,
}

/// The rows of one destination between two seqs.
#[derive(Clone, Copy, Debug)]
pub struct Span<'a> {
    /// The destination.
    pub destination: &'a str,
    /// The state, for a part that reads records of one.
    pub state: &'static str,
    /// The lowest seq.
    pub from: Seq,
    /// The highest seq.
    pub to: Seq,
}

/// What the first rows of a [`Span`] hold.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Probe {
    /// The rows that were read.
    pub rows: i64,
    /// See [`Part`].
    pub found: i64,
    /// See [`Part`].
    pub later: i64,
    /// The seq of the first row that was read.
    pub first: Seq,
    /// The seq of the last row that was read.
    pub through: Seq,
    /// The seq of the span's last row. It may be 0 if the probe has not reached its limit.
    pub last: Seq,
    /// The time since the oldest message that was found became due.
    pub oldest_seconds: Option<f64>,
}

/// One snapshot of a store.
#[async_trait]
pub trait Census: Send {
    /// Reads at most `rows` rows of each span. Returns one probe for each, in order.
    async fn probe(
        &mut self,
        part: Part,
        spans: &[Span<'_>],
        rows: i64,
    ) -> Result<Vec<Probe>, StoreError>;
}

/// A span, after the index of its destination.
type Asked<'a> = (usize, Span<'a>);

/// The estimates of one destination.
#[derive(Clone, Copy, Default)]
struct Parts {
    unread: Estimate,
    followers: Estimate,
    retrying: Estimate,
    parked: Estimate,
    scheduled: Estimate,
    dead: Estimate,
    expired: Estimate,
    resent: Estimate,
    blocked_keys: Count,
}

impl Parts {
    fn of(&mut self, state: &str) -> &mut Estimate {
        match DeliveryState::from_word(state) {
            Some(DeliveryState::Retrying) => &mut self.retrying,
            Some(DeliveryState::Parked) => &mut self.parked,
            Some(DeliveryState::Scheduled) => &mut self.scheduled,
            Some(DeliveryState::Dead) => &mut self.dead,
            _ => &mut self.expired,
        }
    }

    fn tally(&self, outline: &Outline) -> Tally {
        let waiting = [
            self.unread,
            self.followers,
            self.retrying,
            self.parked,
            self.scheduled,
            self.resent,
        ];
        let waiting = waiting.into_iter().fold(Estimate::default(), Estimate::and);
        let mut tally = Tally::new(&outline.destination);
        (tally.owner, tally.parked_keys) = (outline.owner.clone(), outline.markers);
        tally.oldest_waiting_seconds = waiting.oldest_seconds;
        tally.oldest_pending_seconds = self.unread.oldest_seconds;
        tally.oldest_retrying_seconds = self.retrying.oldest_seconds;
        let scheduled = self.scheduled.all + self.unread.later;
        for (figure, count) in [
            (Figure::Waiting, waiting.found),
            (Figure::Pending, self.unread.found),
            (Figure::Retrying, self.retrying.found),
            (Figure::Parked, self.parked.found + self.followers.found),
            (Figure::Resending, self.resent.found),
            (Figure::Scheduled, scheduled),
            (Figure::Dead, self.dead.found),
            (Figure::Expired, self.expired.found),
            (Figure::BlockedKeys, self.blocked_keys),
        ] {
            tally.set(figure, count);
        }
        tally
    }
}

/// Returns the tally of each outline, in order.
pub async fn tallies(
    census: &mut dyn Census,
    outlines: &[Outline],
    depth: Depth,
) -> Result<Vec<Tally>, StoreError> {
    let mut count = Counter {
        census,
        outlines,
        parts: vec![Parts::default(); outlines.len()],
    };
    count.unread(depth.rows()).await?;
    if let Depth::All(_) = depth {
        count.records(depth.rows()).await?;
        count.due(depth.rows()).await?;
        count.ages(depth.rows()).await?;
        count.followers(depth.rows()).await?;
        count.resent(depth.rows()).await?;
    } else {
        count.records(i64::MAX).await?;
    }
    let all = count.parts.iter().zip(outlines);
    Ok(all.map(|(parts, outline)| parts.tally(outline)).collect())
}

struct Counter<'a> {
    census: &'a mut dyn Census,
    outlines: &'a [Outline],
    parts: Vec<Parts>,
}

impl<'a> Counter<'a> {
    /// Returns these ranges of the message table of each destination, without the empty ones.
    fn ranges(&self, of: fn(&Outline) -> &[(Seq, Seq)]) -> Vec<Asked<'a>> {
        let mut asked = Vec::new();
        for (at, outline) in self.outlines.iter().enumerate() {
            for &(from, to) in of(outline).iter().filter(|(from, to)| from <= to) {
                let whole = whole(outline, "");
                asked.push((at, Span { from, to, ..whole }));
            }
        }
        asked
    }

    /// Returns the whole span of each of `states` that is `wanted` at a destination.
    fn states(
        &self,
        states: &[&'static str],
        wanted: impl Fn(&Outline, &mut Parts, &str) -> bool,
    ) -> Vec<Asked<'a>> {
        let mut asked = Vec::new();
        for (at, outline) in self.outlines.iter().enumerate() {
            let mut parts = self.parts[at];
            let states = states.iter().filter(|s| wanted(outline, &mut parts, s));
            asked.extend(states.map(|state| (at, whole(outline, state))));
        }
        asked
    }

    async fn probe(
        &mut self,
        part: Part,
        asked: &[Asked<'a>],
        rows: i64,
    ) -> Result<Vec<(Asked<'a>, Probe)>, StoreError> {
        if asked.is_empty() {
            return Ok(Vec::new());
        }
        let spans: Vec<_> = asked.iter().map(|asked| asked.1).collect();
        let probes = self.census.probe(part, &spans, rows).await?;
        Ok(asked.iter().copied().zip(probes).collect())
    }

    async fn estimate(
        &mut self,
        part: Part,
        asked: &[Asked<'a>],
        rows: i64,
    ) -> Result<Vec<(Asked<'a>, Estimate)>, StoreError> {
        let spans: Vec<_> = asked.iter().map(|asked| asked.1).collect();
        let estimates = estimate(&mut *self.census, part, &spans, rows).await?;
        Ok(asked.iter().copied().zip(estimates).collect())
    }

    async fn unread(&mut self, rows: i64) -> Result<(), StoreError> {
        for (parts, outline) in self.parts.iter_mut().zip(self.outlines) {
            parts.unread = Estimate::read(&outline.unsequenced);
        }
        let asked = self.ranges(|outline| &outline.unread);
        let rows = shared(rows, &asked);
        for ((at, _), found) in self.estimate(Part::Unread, &asked, rows).await? {
            self.parts[at].unread = self.parts[at].unread.and(found);
        }
        Ok(())
    }

    async fn followers(&mut self, rows: i64) -> Result<(), StoreError> {
        let asked = self.ranges(|outline| outline.followers.as_slice());
        let rows = shared(rows, &asked);
        for ((at, _), found) in self.estimate(Part::Followers, &asked, rows).await? {
            self.parts[at].followers = found;
        }
        Ok(())
    }

    async fn records(&mut self, rows: i64) -> Result<(), StoreError> {
        for (part, states) in [
            (
                Part::Records,
                &["retrying", "parked", "dead", "expired"][..],
            ),
            (Part::Scheduled, &["scheduled"]),
        ] {
            let asked = self.states(states, |outline, _, _| outline.has_records);
            for ((at, span), found) in self.estimate(part, &asked, rows).await? {
                *self.parts[at].of(span.state) = found;
            }
        }
        self.keys(rows).await
    }

    async fn keys(&mut self, rows: i64) -> Result<(), StoreError> {
        let sizes = |p: &Parts| [p.retrying, p.dead, p.parked].map(|state| state.found.value);
        let is_blocked = |outline: &Outline, parts: &mut Parts, _: &str| {
            outline.markers > 0 || sizes(parts) != [0; 3]
        };
        let asked = self.states(&[""], is_blocked);
        for ((at, _), probe) in self.probe(Part::Keys, &asked, rows).await? {
            let all = sizes(&self.parts[at]);
            let read = all.map(|size| size.min(rows.unsigned_abs()));
            // Each blocked key has a retrying or dead message, and seldom two.
            let factor = (all[0] + all[1]).max(1) as f64 / (read[0] + read[1]).max(1) as f64;
            let keys = (probe.found as f64 * factor).round() as u64;
            self.parts[at].blocked_keys = Count::new(keys, all == read);
        }
        Ok(())
    }

    /// Counts the due ones among more scheduled messages than were read. Usually they are few.
    async fn due(&mut self, rows: i64) -> Result<(), StoreError> {
        let asked = self.states(&[""], |_, parts, _| !parts.scheduled.found.is_exact);
        for ((at, _), probe) in self.probe(Part::Due, &asked, rows).await? {
            let (scheduled, due) = (&mut self.parts[at].scheduled, Estimate::read(&probe));
            if probe.rows < rows {
                scheduled.found = due.found;
            }
            scheduled.found.value = scheduled.found.value.max(due.found.value);
            scheduled.oldest_seconds = due.oldest_seconds.or(scheduled.oldest_seconds);
        }
        Ok(())
    }

    /// Messages are enqueued in the order of their seqs, so none is older than the first one that
    /// was neither delayed nor resent.
    async fn ages(&mut self, rows: i64) -> Result<(), StoreError> {
        let exists = |_: &Outline, parts: &mut Parts, state: &str| parts.of(state).found.value > 0;
        let mut asked = self.states(&["retrying", "parked"], exists);
        for rows in [AGED_ROWS, rows] {
            let probed = self.probe(Part::Ages, &asked, rows).await?;
            asked.clear();
            for ((at, span), probe) in probed {
                let oldest = Estimate::read(&probe).oldest_seconds;
                self.parts[at].of(span.state).oldest_seconds = oldest;
                asked.extend((probe.found == 0 && probe.rows == rows).then_some((at, span)));
            }
        }
        Ok(())
    }

    async fn resent(&mut self, rows: i64) -> Result<(), StoreError> {
        let asked = self.states(&[""], |outline, _, _| outline.resent > 0);
        for ((at, _), probe) in self.probe(Part::Resent, &asked, rows).await? {
            self.parts[at].resent = Estimate::extended(&Probe {
                first: 1,
                through: probe.rows,
                last: self.outlines[at].resent.cast_signed(),
                ..probe
            });
        }
        Ok(())
    }
}

fn whole<'a>(outline: &'a Outline, state: &'static str) -> Span<'a> {
    Span {
        destination: &outline.destination,
        state,
        from: 0,
        to: Seq::MAX,
    }
}

/// Returns the rows that are read of each span, if together they get [`FULL_SAMPLES`] samples.
fn shared(rows: i64, asked: &[Asked<'_>]) -> i64 {
    let is_large = |(_, span): &&Asked<'_>| span.to - span.from >= ROWS_MIN;
    match asked.iter().filter(is_large).count() as i64 {
        large if rows == ROWS && large > FULL_SAMPLES => {
            (ROWS * FULL_SAMPLES / large).max(ROWS_MIN)
        }
        _ => rows,
    }
}
