//! Whether a failure of unknown cause is the message's own, judged within one target.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outbox_core::{Outcome, Pending, Seq};
use tokio::time::Instant;

use crate::limits::{HELD_RETRY_MAX, HELD_RETRY_STEP, SUSPECTS_MAX};

/// What has passed and failed at one target.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// First attempts that have passed. A retry that passes shows only that the target had failed.
    passes: u64,
    /// The same, before the current call.
    passes_before: u64,
    /// The latest first attempt failed, so an outage may have begun.
    in_doubt: bool,
    suspects: BTreeMap<Seq, Suspect>,
}

/// A message that has failed.
#[derive(Debug)]
pub(crate) struct Suspect {
    /// With the key, it names the message's target.
    pub topic: Arc<str>,
    pub key: Option<Arc<str>>,
    /// [`Evidence::passes`] at its last failure.
    passes: u64,
    /// Its first failure.
    pub since: Instant,
    pub error: Arc<str>,
    /// Its last failure had an unknown cause.
    pub is_rejected: bool,
    /// From then on its rejections use attempts without evidence.
    pub hold_ends: Option<Instant>,
}

impl Suspect {
    /// Returns how long it waits for its next try, if its last one used no attempt.
    pub fn wait(&self, now: Instant) -> Duration {
        let left = self.hold_ends.filter(|at| *at > now).map(|at| at - now);
        let waited = now - self.since;
        hold_time(left.map_or(waited, |left| waited.min(left.saturating_mul(HOLD_DIVISOR))))
    }
}

const HOLD_DIVISOR: u32 = 8;

/// Returns how long a message waits that has waited for its target for `waited`.
pub(super) fn hold_time(waited: Duration) -> Duration {
    (waited / HOLD_DIVISOR).clamp(HELD_RETRY_STEP, HELD_RETRY_MAX)
}

impl Evidence {
    /// Begins the outcomes of a call.
    pub fn begin(&mut self) {
        self.passes_before = self.passes;
    }

    /// Records an outcome, in the call's order. Returns whether it was a first attempt.
    pub fn see(&mut self, message: &Pending, outcome: &Outcome) -> bool {
        let is_first = message.attempts == 0 && !self.suspects.contains_key(&message.seq);
        match outcome {
            Outcome::Sent { .. } if is_first => {
                (self.passes, self.in_doubt) = (self.passes + 1, false);
            }
            Outcome::Failed(failure) if is_first => {
                self.in_doubt |= failure.class != outbox_core::Class::Permanent;
            }
            _ => {}
        }
        is_first
    }

    /// Returns whether a failure of unknown cause uses an attempt. Call it after the whole call was
    /// [seen](Self::see).
    pub fn convicts(&self, message: &Pending) -> bool {
        let suspect = self.suspects.get(&message.seq);
        let passed_since = suspect.is_some_and(|suspect| self.passes_before > suspect.passes);
        let has_evidence = self.passes > self.passes_before || message.attempts > 0;
        // An operator who resends one message needs a result without other traffic.
        let is_alone = self.suspects.len() == usize::from(suspect.is_some());
        passed_since || (has_evidence && !self.in_doubt) || (message.redelivery > 0 && is_alone)
    }

    /// Returns the rejected messages after whose last failure another message has passed.
    pub fn passed_over(&self) -> impl Iterator<Item = Seq> {
        let suspects = self.suspects.iter();
        suspects
            .filter(|(_, suspect)| suspect.is_rejected && self.passes > suspect.passes)
            .map(|(seq, _)| *seq)
    }

    /// Records a failure. Returns `None` if there is no room for another suspect.
    pub fn suspect(
        &mut self,
        message: &Pending,
        error: Arc<str>,
        now: Instant,
    ) -> Option<&mut Suspect> {
        let seq = message.seq;
        if self.suspects.len() >= SUSPECTS_MAX && !self.suspects.contains_key(&seq) {
            return None;
        }
        let suspect = self.suspects.entry(seq).or_insert_with(|| Suspect {
            topic: message.topic.clone(),
            key: message.key.clone(),
            passes: 0,
            since: now,
            error: error.clone(),
            is_rejected: false,
            hold_ends: None,
        });
        (suspect.passes, suspect.error) = (self.passes, error);
        Some(suspect)
    }

    pub fn get(&self, seq: Seq) -> Option<&Suspect> {
        self.suspects.get(&seq)
    }

    pub fn get_mut(&mut self, seq: Seq) -> Option<&mut Suspect> {
        self.suspects.get_mut(&seq)
    }

    /// Returns whether the oldest suspect may be held no longer.
    pub fn has_hold_ended(&self, now: Instant) -> bool {
        let oldest = self.suspects.values().next();
        oldest.is_some_and(|suspect| suspect.hold_ends.is_some_and(|at| at <= now))
    }

    pub fn forget(&mut self, seq: Seq) -> Option<Suspect> {
        self.suspects.remove(&seq)
    }

    /// Removes the suspects that now belong to other targets.
    pub fn release(&mut self, has_moved: impl Fn(&Suspect) -> bool) -> Vec<(Seq, Suspect)> {
        let moved = self
            .suspects
            .extract_if(.., |_, suspect| has_moved(suspect));
        moved.collect()
    }

    /// Adds a suspect that was [released](Self::release). Only later passes count against it.
    pub fn adopt(&mut self, seq: Seq, suspect: Suspect) {
        let passes = self.passes;
        self.suspects.insert(seq, Suspect { passes, ..suspect });
    }

    pub fn is_empty(&self) -> bool {
        self.suspects.is_empty()
    }
}
