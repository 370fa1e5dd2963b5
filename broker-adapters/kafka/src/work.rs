//! A batch while it is being published: each message's outcome, and which may be sent next.

use std::borrow::Cow;
use std::collections::HashMap;

use outbox_broker_kit::Naming;
use outbox_core::{Answer, Batch, Class, Failure, KeyRef, Outcome, Pending, Seq, Stopped};
use uuid::Uuid;

/// Identifies a message by its seq, its redelivery number and its ID.
pub(crate) type Identity = (Seq, u32, Uuid);

pub(crate) fn failure(class: Class, text: impl Into<String>) -> Failure {
    let text = text.into();
    Failure { class, text }
}

/// The messages of one batch, by their number in it.
pub(crate) struct Work<'a> {
    batch: &'a Batch,
    topics: Vec<Cow<'a, str>>,
    /// `None` for a message that has yet to be sent.
    outcomes: Vec<Option<Outcome>>,
    /// The first failed message of each key. No later message of that key may be sent.
    stopped: HashMap<KeyRef, usize>,
    /// Messages whose payload could not be encoded, in order, with their outcome.
    withheld: &'a [(usize, Outcome)],
}

impl<'a> Work<'a> {
    /// `reserved` is the prefix of the topics that must not receive messages.
    pub fn new(batch: &'a Batch, naming: &'a Naming, reserved: &str) -> Self {
        let topics = batch.messages.iter().map(|message| naming.of(message));
        let mut work = Self {
            batch,
            topics: topics.collect(),
            outcomes: vec![None; batch.messages.len()],
            stopped: HashMap::new(),
            withheld: &[],
        };
        for (number, message) in batch.messages.iter().enumerate() {
            if let Err(text) = naming.keep_out(message, reserved) {
                work.failed(number, failure(Class::Permanent, text));
            }
        }
        work
    }

    pub fn withholding(self, withheld: &'a [(usize, Outcome)]) -> Self {
        Self { withheld, ..self }
    }

    /// Gives the withheld messages their outcome. Call it after those that the broker already has
    /// are marked as sent: they need no payload, even if their schema has changed since.
    pub fn withhold(&mut self) {
        for (number, outcome) in self.withheld {
            self.stop_at(*number, outcome.clone());
        }
    }

    /// Whether a message is withheld because its schema cannot be read.
    pub fn awaits_schema(&self) -> bool {
        let mut outcomes = self.withheld.iter().map(|(_, outcome)| outcome);
        outcomes.any(|o| matches!(o, Outcome::Failed(failure) if failure.class == Class::Outage))
    }

    pub fn batch(&self) -> &'a Batch {
        self.batch
    }

    pub fn message(&self, number: usize) -> &'a Pending {
        &self.batch.messages[number]
    }

    /// The Kafka topic that a message goes to.
    pub fn topic(&self, number: usize) -> &str {
        &self.topics[number]
    }

    /// Returns whether the message has no outcome yet, and no earlier one of its key has failed.
    pub fn may_go(&self, number: usize) -> bool {
        self.outcomes[number].is_none() && !self.is_behind(number)
    }

    fn is_behind(&self, number: usize) -> bool {
        let key = (!self.stopped.is_empty()).then(|| self.key(number));
        let stopped = key.flatten().and_then(|key| self.stopped.get(&key));
        stopped.is_some_and(|stopped| *stopped < number)
    }

    /// Returns the messages that may be sent now, in order.
    pub fn left(&self) -> Vec<usize> {
        let all = 0..self.outcomes.len();
        all.filter(|&number| self.may_go(number)).collect()
    }

    pub fn has_left(&self) -> bool {
        (0..self.outcomes.len()).any(|number| self.may_go(number))
    }

    pub fn sent(&mut self, number: usize, duplicate: bool) {
        self.outcomes[number] = Some(Outcome::Sent { duplicate });
    }

    /// Marks those of `numbers` that were sent as unsent, because their transaction was aborted.
    pub fn roll_back(&mut self, numbers: &[usize]) {
        for &number in numbers {
            self.outcomes[number].take_if(|outcome| matches!(outcome, Outcome::Sent { .. }));
        }
    }

    /// Fails a message, and stops the later ones of its key. A message that was in flight after an
    /// earlier failure of its key counts as untried.
    pub fn failed(&mut self, number: usize, failure: Failure) {
        self.stop_at(number, Outcome::Failed(failure));
    }

    fn stop_at(&mut self, number: usize, outcome: Outcome) {
        if !self.may_go(number) {
            return;
        }
        self.outcomes[number] = Some(outcome);
        if let Some(key) = self.key(number) {
            self.stopped.insert(key, number);
        }
    }

    pub fn fail_all(&mut self, numbers: &[usize], failure: &Failure) {
        for &number in numbers {
            self.failed(number, failure.clone());
        }
    }

    /// Returns one outcome for each message. A failure after an unsent message of its key counts as
    /// untried, because it happened in an aborted transaction.
    pub fn answer(mut self, stopped: Option<Stopped>) -> Answer {
        let untried = |number: &usize| self.outcomes[*number].is_none();
        let untried: Vec<_> = (0..self.outcomes.len()).filter(untried).collect();
        for number in untried {
            if let Some(key) = self.key(number) {
                let first = self.stopped.entry(key).or_insert(number);
                *first = number.min(*first);
            }
        }
        let is_behind = |number: usize| self.is_behind(number);
        let outcomes = self
            .outcomes
            .iter()
            .enumerate()
            .map(|(number, outcome)| match outcome {
                Some(Outcome::Failed(_)) if is_behind(number) => Outcome::Untried,
                outcome => outcome.clone().unwrap_or(Outcome::Untried),
            });
        Answer {
            outcomes: outcomes.collect(),
            stopped,
        }
    }

    /// Returns the key within which the message keeps its order.
    fn key(&self, number: usize) -> Option<KeyRef> {
        let key = self.message(number).key_ref();
        key.filter(|_| self.batch.ordered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use outbox_broker_kit::testing::{batch, pending};

    #[test]
    fn nothing_goes_behind_a_failure_and_all_before_it_may() {
        let keys = [Some("a"), Some("b"), Some("a"), Some("a"), None];
        let messages = (1..).zip(keys).map(|(seq, key)| pending(seq, "t", key));
        let batch = batch("d", 1, messages.collect());
        let naming = Naming::of_address(
            &"kafka://a".parse().expect("an address"),
            "topic",
            "{topic}",
            |_| Ok(()),
        );
        let naming = naming.expect("a template");
        let failed = || failure(Class::Permanent, "too large");

        let mut work = Work::new(&batch, &naming, "outbox-positions.");
        work.sent(0, false);
        work.failed(2, failed());
        assert_eq!(work.left(), [1, 4]);
        work.roll_back(&[0]);
        assert_eq!(work.left(), [0, 1, 4]);
        // The first message was not sent after all, so the failure of the third is not reported.
        assert!(
            work.answer(None)
                .outcomes
                .iter()
                .all(|outcome| *outcome == Outcome::Untried)
        );

        let mut work = Work::new(&batch, &naming, "outbox-positions.");
        work.sent(0, false);
        work.failed(2, failed());
        work.failed(3, failed());
        let sent = Outcome::Sent { duplicate: false };
        let (failed, untried) = (Outcome::Failed(failed()), Outcome::Untried);
        let expected = [sent, untried.clone(), failed, untried.clone(), untried];
        assert_eq!(work.answer(None).outcomes, expected);
    }
}
