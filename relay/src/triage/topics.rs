//! Failures of unknown cause ([`Class::Transient`]), judged by topic.
//!
//! A topic that fails everything opens a circuit breaker: a few messages probe it, and the others
//! are held without a request. Pages are held only once their own messages fail too, so the retries
//! of bad messages never hold a new one.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use outbox_core::{Answer, Batch, Class, Failure, Outcome, Pending};
use tokio::time::Instant;

use super::evidence::Evidence;
use super::{Lane, heads, is_sent};
use crate::limits;

/// Held messages of pages that earn one further probe. The probes of a burst of bad messages then
/// reach the first good one after it, and an outage still gets few requests.
const HELD_PER_PROBE: usize = 100;

/// Most probes that can be saved up in that way. An outage gets that many requests at once.
const EARNED_PROBES_MAX: usize = 512;

/// The topics of one destination that have suspects.
#[derive(Debug, Default)]
pub(super) struct Topics {
    topics: HashMap<Arc<str>, Topic>,
    pruned: Option<Instant>,
    /// The first failure of unknown cause since a message of any topic passed.
    rejecting_since: Option<Instant>,
}

#[derive(Debug, Default)]
struct Topic {
    evidence: Evidence,
    last_error: String,
    /// Messages of pages that have failed since the last pass.
    page_failures: usize,
    /// Messages of pages that were held, and have not paid for a probe yet.
    page_held: usize,
    /// When a message of a page last failed for the first time.
    page_failed: Option<Instant>,
    /// The same for a message of a turn, which was held before.
    held_failed: Option<Instant>,
    /// When a suspect last failed again. Suspects have their own probes, so that retries of bad
    /// messages cannot starve new ones.
    suspect_failed: Option<Instant>,
    /// When a message last passed.
    passed: Option<Instant>,
}

impl Topics {
    /// Returns the indexes of the messages that may be published now, in order.
    pub(super) fn admit(&mut self, batch: &Batch, lane: Lane, now: Instant) -> Vec<usize> {
        self.prune(now);
        let all = 0..batch.messages.len();
        if self.topics.is_empty() {
            return all.collect();
        }
        let topic_of = |n: usize| &*batch.messages[n].topic;
        let mut candidates: HashMap<&str, Vec<usize>> = HashMap::new();
        for n in heads(batch).filter(|n| self.holds(topic_of(*n), lane, now)) {
            candidates.entry(topic_of(n)).or_default().push(n);
        }
        let probes: HashSet<usize> = candidates
            .iter()
            .flat_map(|(name, heads)| self.topics[*name].probes(batch, lane, heads, now))
            .collect();
        all.filter(|n| !candidates.contains_key(topic_of(*n)) || probes.contains(n))
            .collect()
    }

    /// Returns the indexes of the earned probes of a page whose first probes have failed, in order.
    ///
    /// They are the newest untried messages. Late ones get none, so a large transaction of bad
    /// messages saves its probes for its end, where it is mixed with the messages of other writers.
    pub(super) fn earned_probes(
        &self,
        batch: &Batch,
        outcomes: &[Outcome],
        now: Instant,
    ) -> Vec<usize> {
        let mut left: HashMap<&str, usize> = (self.topics.iter())
            .filter(|(_, topic)| topic.holds(Lane::Pages, now))
            .map(|(name, topic)| (&**name, topic.spare_probes()))
            .collect();
        if left.is_empty() {
            return Vec::new();
        }
        let is_candidate = |n: &usize| outcomes[*n] == Outcome::Untried && !batch.messages[*n].late;
        let candidates: Vec<usize> = heads(batch).filter(is_candidate).collect();
        let mut probes = Vec::new();
        for n in candidates.into_iter().rev() {
            if let Some(left @ 1..) = left.get_mut(&*batch.messages[n].topic) {
                *left -= 1;
                probes.push(n);
            }
        }
        probes.reverse();
        probes
    }

    /// Holds the untried messages of topics whose breaker is open.
    pub(super) fn hold_rest(
        &mut self,
        batch: &Batch,
        lane: Lane,
        outcomes: &mut [Outcome],
        now: Instant,
    ) {
        if self.topics.is_empty() {
            return;
        }
        for n in heads(batch) {
            if let Some(topic) = self.topics.get_mut(&batch.messages[n].topic)
                && topic.holds(lane, now)
                && outcomes[n] == Outcome::Untried
            {
                let held = topic.page_held + usize::from(lane == Lane::Pages);
                topic.page_held = held.min(HELD_PER_PROBE * EARNED_PROBES_MAX);
                outcomes[n] = Outcome::Failed(Failure {
                    class: Class::Outage,
                    text: format!(
                        "not tried, because every message of this topic fails: {}",
                        topic.last_error
                    ),
                });
            }
        }
    }

    /// Records `answer`, and turns each failure without evidence into an outage.
    pub(super) fn judge(&mut self, batch: &Batch, lane: Lane, answer: &mut Answer, now: Instant) {
        for (message, outcome) in batch.messages.iter().zip(&answer.outcomes) {
            if is_unexplained(outcome) {
                self.topics.entry(message.topic.clone()).or_default();
                self.rejecting_since.get_or_insert(now);
            }
        }
        if answer.outcomes.iter().any(is_sent) {
            self.rejecting_since = None;
        }
        if self.topics.is_empty() {
            return;
        }
        let mut by_topic: HashMap<&str, Vec<usize>> = HashMap::new();
        for (n, message) in batch.messages.iter().enumerate() {
            if self.topics.contains_key(&message.topic) {
                by_topic.entry(&message.topic).or_default().push(n);
            }
        }
        for (name, indexes) in by_topic {
            if let Some(topic) = self.topics.get_mut(name) {
                topic.judge(batch, lane, &indexes, answer, now);
                if topic.evidence.is_empty() {
                    self.topics.remove(name);
                }
            }
        }
    }

    /// Returns since when `message`, or its whole topic, has failed.
    pub(super) fn failing_since(&self, message: &Pending) -> Option<Instant> {
        let evidence = &self.topics.get(&message.topic)?.evidence;
        let since = [evidence.first_failure(message), evidence.down_since()];
        since.into_iter().flatten().min()
    }

    pub(super) fn rejecting_since(&self) -> Option<Instant> {
        self.rejecting_since
    }

    fn holds(&self, name: &str, lane: Lane, now: Instant) -> bool {
        self.topics
            .get(name)
            .is_some_and(|topic| topic.holds(lane, now))
    }

    fn prune(&mut self, now: Instant) {
        if now - *self.pruned.get_or_insert(now) >= limits::HELD_RETRY_MAX {
            self.pruned = Some(now);
            self.topics.retain(|_, topic| {
                topic.evidence.prune(now);
                !topic.evidence.is_empty()
            });
        }
    }
}

impl Topic {
    /// Returns whether the breaker is open for `lane`.
    ///
    /// Failing retries do not open it for turns while other messages pass. A good message that was
    /// held then would wait for all those retries again.
    fn holds(&self, lane: Lane, now: Instant) -> bool {
        let pages_fail = self.page_failures >= limits::BREAKER_FAILURES;
        let none_passes = (self.passed).is_none_or(|at| now - at >= limits::PROBE_INTERVAL);
        self.evidence.down_since().is_some() && (pages_fail || lane != Lane::Pages && none_passes)
    }

    /// Returns the earned probes, without those that the next page begins with.
    fn spare_probes(&self) -> usize {
        (self.page_held / HELD_PER_PROBE).saturating_sub(limits::PROBES)
    }

    /// Picks probes: the newest untried messages, which are the farthest from a run of bad ones,
    /// and the suspects that have waited longest.
    fn probes(&self, batch: &Batch, lane: Lane, heads: &[usize], now: Instant) -> Vec<usize> {
        let failed = |n: &usize| self.evidence.last_failure(&batch.messages[*n]);
        let (mut suspects, mut new): (Vec<usize>, Vec<usize>) =
            heads.iter().partition(|n| failed(n).is_some());
        suspects.sort_by_cached_key(failed);
        new.sort_by_key(|n| Reverse(*n));
        let new_failed = match lane {
            Lane::Pages if self.page_held >= HELD_PER_PROBE * limits::PROBES => None,
            Lane::Pages => self.page_failed,
            Lane::Turns | Lane::Overlapping => self.held_failed,
        };
        [(new, new_failed), (suspects, self.suspect_failed)]
            .into_iter()
            .filter(|(_, last)| last.is_none_or(|at| now - at >= limits::PROBE_INTERVAL))
            .flat_map(|(candidates, _)| candidates.into_iter().take(limits::PROBES))
            .collect()
    }

    fn new_message_failed(&mut self, lane: Lane, still_works: bool, now: Instant) {
        if lane != Lane::Pages {
            self.held_failed = Some(now);
            return;
        }
        self.page_failed = Some(now);
        self.page_failures += usize::from(!still_works);
    }

    /// Judges the messages at `indexes`, which are this topic's.
    fn judge(
        &mut self,
        batch: &Batch,
        lane: Lane,
        indexes: &[usize],
        answer: &mut Answer,
        now: Instant,
    ) {
        let with = |test: fn(&Outcome) -> bool| -> Vec<usize> {
            let matching = indexes.iter().filter(|n| test(&answer.outcomes[**n]));
            matching.copied().collect()
        };
        let (sent, failed) = (with(is_sent), with(is_unexplained));
        let (before, were_probes) = (self.evidence.passes(), self.holds(Lane::Pages, now));
        for n in &sent {
            self.evidence.passed(&batch.messages[*n]);
            (self.page_failures, self.passed) = (0, Some(now));
        }
        let last_sent = sent.last().copied();
        let trailing = &failed[failed.partition_point(|n| Some(*n) < last_sent)..];
        // An outage that begins within a call fails everything after the last pass. Otherwise the
        // passes of this call are evidence against its failures.
        let still_works = match (last_sent, trailing) {
            (Some(_), []) => true,
            (Some(last), [only]) => !waits_for(batch, *only, last),
            _ => false,
        };
        let baseline = match still_works {
            true => before,
            false => self.evidence.passes(),
        };
        // Nothing has passed after this one yet. New failures may still show an outage.
        let mut deferred = None;
        for n in &failed {
            let message = &batch.messages[*n];
            match self.evidence.last_failure(message) {
                Some(_) => self.suspect_failed = Some(now),
                None => {
                    self.new_message_failed(lane, still_works, now);
                    // Failures that open the breaker are free, or the next page would get no probe.
                    if were_probes && lane == Lane::Pages {
                        self.page_held = self.page_held.saturating_sub(HELD_PER_PROBE);
                    }
                    if still_works && trailing == [*n] {
                        deferred = Some(*n);
                    }
                }
            }
            self.evidence.failed(message, baseline, now);
        }
        if were_probes && !sent.is_empty() {
            // One pass closes the breaker, however many probes have failed beside it.
            self.page_failures = 0;
        }
        for n in failed {
            let message = &batch.messages[n];
            // An operator who tries one dead message must learn that it still fails.
            let is_trial = message.redelivery > 0 && self.evidence.failing() == 1;
            let is_blamed = answer.stopped.is_none()
                && (is_trial || deferred != Some(n) && self.evidence.blames(message));
            if let (Outcome::Failed(failure), false) = (&mut answer.outcomes[n], is_blamed) {
                failure.class = Class::Outage;
                self.last_error.clone_from(&failure.text);
            }
        }
    }
}

fn is_unexplained(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(failure) if failure.class == Class::Transient)
}

/// Returns whether message `later` is sent only after message `earlier` is acknowledged.
fn waits_for(batch: &Batch, later: usize, earlier: usize) -> bool {
    let key = &batch.messages[later].key;
    batch.ordered && key.is_some() && *key == batch.messages[earlier].key
}
