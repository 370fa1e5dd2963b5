//! What becomes of a stretch when not all of it was sent.

use std::collections::HashSet;

use outbox_core::{DeliveryState, Failure, KeyRef, Pending};

use super::Engine;
use super::changes::row;
use super::publisher::Report;
use super::stretch::{Stretch, park};

impl Engine {
    /// Books the failures of a stretch, and puts what was not tried back in its place.
    pub(super) fn stretch_came_back(&mut self, mut stretch: Stretch, report: Report) {
        // A stretch that came back untried keeps its place, even with nothing to send: the one in
        // front of it is not over.
        stretch.begun |= report.is_begun();
        stretch.messages.extend(report.unsent);
        let mut touched = HashSet::new();
        for (message, failure) in report.failed {
            self.failed(&message, &failure, &mut touched, &mut stretch);
        }
        self.hold_back(&touched, &mut stretch);
        if stretch.messages.is_empty() && stretch.begun {
            self.stretch_is_over(stretch);
        } else {
            if stretch.begun {
                self.begun_due = stretch.changes.next_due();
            }
            let at = self.backlog.partition_point(|s| s.serial < stretch.serial);
            self.backlog.insert(at, stretch);
        }
    }

    /// The session ends, perhaps with a page half sent: the rest gets rows, so that the page is settled and
    /// nothing of it is sent twice. Only the first that waits can be such a page.
    pub(super) fn leave_begun(&mut self) {
        let begun = |stretch: &mut Stretch| stretch.begun;
        if self.drops_duplicates {
            return;
        }
        if let Some(mut stretch) = self.backlog.pop_front_if(begun) {
            self.leave_as_rows(&mut stretch);
            self.stretch_is_over(stretch);
        }
    }

    fn leave_as_rows(&mut self, stretch: &mut Stretch) {
        let now = self.context.clock.now();
        for message in std::mem::take(&mut stretch.messages) {
            let ordered = self.keeps_order(&message);
            match message.key_ref().filter(|_| ordered) {
                Some(key) if self.keys.contains(&key) => {
                    park(
                        &mut self.keys,
                        &self.context.meters,
                        &message,
                        &key,
                        stretch,
                    );
                }
                key => {
                    let mut left = row(&message, DeliveryState::Retrying);
                    left.next_attempt = Some(now);
                    left.blocks_key = ordered;
                    key.iter().for_each(|key| self.keys.block(key));
                    stretch.changes.upsert(left);
                }
            }
        }
    }

    /// Later messages of a key that failed wait for the settle of their own page, even where a
    /// dead message does not block: after a crash in between it would be read, and sent, again,
    /// behind them.
    fn hold_back(&mut self, touched: &HashSet<KeyRef>, stretch: &mut Stretch) {
        if touched.is_empty() {
            return;
        }
        for message in std::mem::take(&mut stretch.messages) {
            let key = message.key_ref().filter(|key| touched.contains(key));
            match key {
                Some(key) if self.keeps_order(&message) => {
                    park(
                        &mut self.keys,
                        &self.context.meters,
                        &message,
                        &key,
                        stretch,
                    );
                }
                _ => stretch.messages.push(message),
            }
        }
    }

    /// A message failed for the first time.
    fn failed(
        &mut self,
        message: &Pending,
        failure: &Failure,
        touched: &mut HashSet<KeyRef>,
        stretch: &mut Stretch,
    ) {
        let key = message.key_ref().filter(|_| self.keeps_order(message));
        match key {
            // Behind one of its key that failed, it should not have been tried: it waits its turn.
            Some(key) if !touched.insert(key.clone()) || self.keys.contains(&key) => {
                park(&mut self.keys, &self.context.meters, message, &key, stretch);
            }
            key => {
                let judged = self.judge(message, failure, key.is_some());
                if let (true, Some(key)) = (judged.blocks_key, key) {
                    self.keys.block(&key);
                }
                stretch.changes.upsert(judged);
            }
        }
    }

    /// Whether later messages of its key wait for this one.
    pub(super) fn keeps_order(&self, message: &Pending) -> bool {
        self.ordered() && message.key.is_some() && message.deliver_after.is_none()
    }
}
