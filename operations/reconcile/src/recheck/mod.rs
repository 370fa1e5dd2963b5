//! Rechecks absent messages. A ledger may have skipped their ids, still hold them in its queue, or
//! have pruned them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{Absence, CommitLedger, Fate, Inspect, Ledger, Pending, Seq};

use crate::ReconcileError;
use crate::compare::{Findings, Seen};
use crate::error::unreadable;
use crate::limits::PAGE_ROWS;
use crate::row::CommittedRow;
use crate::sorter::Sorter;
use crate::tally::{Tally, micros};

/// Messages that are looked up together.
const AT_ONCE: usize = 1_000;

/// A store may record a message as sent this much later than it was.
const SEND_TIME_ERROR: TimeDelta = TimeDelta::seconds(30);

/// A ledger that was read, and stays open for lookups.
pub(crate) struct OpenLedger {
    pub ledger: Box<dyn Ledger>,
    /// It needs a message's key and headers to explain its absence.
    pub needs_keys: bool,
}

/// Classifies the absent messages that a [`Tally`] has set aside.
pub(crate) struct Rechecker<'a> {
    pub outbox: &'a dyn CommitLedger,
    pub inspect: Option<&'a dyn Inspect>,
    pub destination: &'a str,
    pub never_pruned: bool,
    pub tally: &'a mut Tally,
}

/// A message that is pruned if it was sent in time.
struct Claim {
    message: CommittedRow,
    sent_by: DateTime<Utc>,
}

impl Rechecker<'_> {
    /// `open_ledgers` has an entry for each ledger of the tally.
    pub async fn run(
        mut self,
        open_ledgers: &mut [Option<OpenLedger>],
    ) -> Result<(), ReconcileError> {
        let mut rechecks = std::mem::replace(&mut self.tally.rechecks, Sorter::new()).sorted()?;
        while let Some(at) = rechecks.peek().map(|recheck| recheck.ledger as usize) {
            let mut page = Vec::new();
            while page.len() < AT_ONCE && rechecks.peek().is_some_and(|d| d.ledger as usize == at) {
                page.extend(rechecks.next()?.map(|recheck| recheck.message));
            }
            let Some(open_ledger) = &mut open_ledgers[at] else {
                continue;
            };
            // The queue comes first, so a message that leaves it meanwhile is found afterwards.
            let page = self.without_queued(at, open_ledger, page).await?;
            let absent = self.look_up(at, open_ledger, page).await?;
            let absent = self.without_expired(at, open_ledger, absent).await?;
            let claims = self.explain(at, open_ledger, absent).await?;
            let pruned = self.sent_in_time(at, claims).await?;
            self.tally.sides[at].pruned += pruned.len() as u64;
        }
        Ok(())
    }

    /// Counts the sent messages that wait in the ledger's queue as under way, and returns the others.
    async fn without_queued(
        &mut self,
        at: usize,
        open_ledger: &mut OpenLedger,
        mut page: Vec<CommittedRow>,
    ) -> Result<Vec<CommittedRow>, ReconcileError> {
        let side = &mut self.tally.sides[at];
        let sent = page.iter().filter(|message| message.fate == Fate::Sent);
        let ids: Vec<_> = sent.map(|message| message.id).collect();
        if side.has_queue && !ids.is_empty() {
            let queued = open_ledger.ledger.queued(&ids).await;
            let queued = queued.map_err(|error| unreadable(&side.report.name, error))?;
            side.report.under_way += queued.len() as u64;
            let queued: HashSet<_> = queued.into_iter().collect();
            page.retain(|message| !queued.contains(&message.id));
        }
        Ok(page)
    }

    /// Counts the messages that the ledger's queue may have dropped as expired, and returns the
    /// others. A resend would not deliver them.
    async fn without_expired(
        &mut self,
        at: usize,
        open_ledger: &mut OpenLedger,
        mut absent: Vec<CommittedRow>,
    ) -> Result<Vec<CommittedRow>, ReconcileError> {
        let is_needed = open_ledger.ledger.drops_expired() && !absent.is_empty();
        if let Some(inspect) = self.inspect.filter(|_| is_needed) {
            let seqs: Vec<_> = absent.iter().map(|message| message.seq).collect();
            let (stored, now) = (inspect.messages(&seqs, 0).await?.into_iter(), Utc::now());
            let expired = stored.filter(|message| message.expires_at.is_some_and(|at| at <= now));
            let expired: HashSet<_> = expired.map(|message| message.detail.seq).collect();
            self.tally.sides[at].expired += expired.len() as u64;
            absent.retain(|message| !expired.contains(&message.seq));
        }
        Ok(absent)
    }

    /// Looks for the ids that the ledger has skipped, or that may have left its queue. Returns the
    /// messages that should be there, and are not.
    async fn look_up(
        &mut self,
        at: usize,
        open_ledger: &mut OpenLedger,
        page: Vec<CommittedRow>,
    ) -> Result<Vec<CommittedRow>, ReconcileError> {
        let side = &self.tally.sides[at];
        let ids = page.iter().map(|message| message.id);
        let ids: Vec<_> = ids
            .filter(|id| side.has_queue || side.has_skipped(*id))
            .collect();
        let mut found = HashMap::new();
        if !ids.is_empty() {
            let sightings = open_ledger.ledger.find(&ids).await;
            let sightings = sightings.map_err(|error| unreadable(&side.report.name, error))?;
            found.extend(sightings.into_iter().map(|seen| (seen.id, seen)));
        }
        let mut absent = Vec::new();
        for message in page {
            if let Some(sighting) = found.get(&message.id) {
                let seen = Seen {
                    id: message.id,
                    times: 1,
                    arrived_at: sighting.arrived_at.map(micros),
                    dead: sighting.dead,
                    may_be_foreign: false,
                };
                self.tally.arrived(at, &message, &seen)?;
            } else if self.tally.is_overdue(at, &message) {
                absent.push(message);
            }
        }
        Ok(absent)
    }

    /// Counts the missing and the undecided among `absent`, and returns the others.
    async fn explain(
        &mut self,
        at: usize,
        open_ledger: &mut OpenLedger,
        absent: Vec<CommittedRow>,
    ) -> Result<Vec<Claim>, ReconcileError> {
        let mut old = Vec::new();
        for message in absent {
            let topic = &self.tally.topics[message.topic as usize];
            match open_ledger.ledger.held_since(topic).map(micros) {
                Some(held) if message.created_at < held && !self.never_pruned => old.push(message),
                _ => self.tally.missing(at, &message)?,
            }
        }
        let mut stored = HashMap::new();
        if let Some(inspect) = self
            .inspect
            .filter(|_| open_ledger.needs_keys && !old.is_empty())
        {
            let seqs: Vec<_> = old.iter().map(|message| message.seq).collect();
            let messages = inspect.messages(&seqs, 0).await?.into_iter();
            stored.extend(messages.map(|message| (message.detail.seq, message.detail)));
        }
        // Twice the largest difference that was seen, because the slowest messages show too little.
        let skew = TimeDelta::microseconds(2 * self.tally.sides[at].clock_skew);
        let mut claims = Vec::new();
        for message in old {
            let mut pending = self.pending(&message);
            pending.created_at -= skew;
            let absence = match stored.remove(&message.seq) {
                None if open_ledger.needs_keys => Absence::Undecided,
                None => open_ledger.ledger.explain(&pending),
                Some(detail) => open_ledger.ledger.explain(&Pending {
                    key: detail.key.map(Arc::from),
                    headers: Some(Arc::new(detail.headers)),
                    ..pending
                }),
            };
            match absence {
                Absence::Missing => self.tally.missing(at, &message)?,
                Absence::Pruned { sent_by } => claims.push(Claim {
                    message,
                    sent_by: sent_by + skew + SEND_TIME_ERROR,
                }),
                Absence::BeforeFirst => {
                    self.tally.sides[at].start.absent(&message);
                    self.tally.undecided(at, &message)?;
                }
                _ => self.tally.undecided(at, &message)?,
            }
        }
        Ok(claims)
    }

    /// Returns the claims that hold. An old message that was delayed, retried or resent may have
    /// been stored after all that was pruned, so it is undecided.
    async fn sent_in_time(
        &mut self,
        at: usize,
        claims: Vec<Claim>,
    ) -> Result<Vec<Claim>, ReconcileError> {
        let claims = claims.into_iter().map(|claim| (claim.message.seq, claim));
        let (mut open, mut held) = (claims.collect::<BTreeMap<Seq, _>>(), Vec::new());
        // What was sent by the earliest limit was sent by every other. That is usually all.
        while let Some(sent_by) = open.values().map(|claim| claim.sent_by).min() {
            let to = open.keys().next_back().copied().unwrap_or_default();
            let mut next = open.keys().next().copied();
            while let Some(from) = next {
                let page = self
                    .outbox
                    .committed(self.destination, from, to, sent_by, PAGE_ROWS);
                let page = page.await?;
                let sent = page.iter().filter(|message| message.fate == Fate::Sent);
                held.extend(sent.filter_map(|message| open.remove(&message.seq)));
                let rest = page
                    .last()
                    .and_then(|last| open.range(last.seq + 1..).next());
                next = rest.map(|(seq, _)| *seq);
            }
            // Limits that differ by less than the error share one read.
            let is_late = |(_, claim): &(Seq, Claim)| claim.sent_by < sent_by + SEND_TIME_ERROR / 3;
            let late: BTreeMap<_, _>;
            (late, open) = open.into_iter().partition(is_late);
            for claim in late.values() {
                self.tally.undecided(at, &claim.message)?;
            }
        }
        Ok(held)
    }

    fn pending(&self, message: &CommittedRow) -> Pending {
        Pending {
            seq: message.seq,
            id: message.id,
            topic: self.tally.topics[message.topic as usize].clone(),
            key: None,
            payload: Default::default(),
            content_type: Arc::default(),
            headers: None,
            created_at: DateTime::from_timestamp_micros(message.created_at).unwrap_or_default(),
            deliver_after: None,
            expires_at: None,
            late: false,
            attempts: 0,
            redelivery: 0,
            unreadable: None,
        }
    }
}
