//! From a page to the batch that stands for it.

use chrono::{DateTime, Utc};
use outbox_core::{Batch, DeliveryState, Fence, KeyRef, Page, Pending, Seq};

use super::changes::{Changes, row};
use crate::keys::{Keys, Park};
use crate::limits;
use crate::telemetry::Meters;

/// A stretch of the log on its way to the broker. It is settled when all of it is dealt with.
#[derive(Debug, Default)]
pub(crate) struct Stretch {
    /// Order of the pages, for stretches that come back from the publisher.
    pub serial: u64,
    /// Where it ends.
    pub through: Seq,
    /// What is not yet handed out.
    pub messages: Vec<Pending>,
    /// When the first of them was enqueued, late ones aside.
    pub oldest: Option<DateTime<Utc>>,
    /// Some of it was sent or refused, so everything in front of it is over.
    pub begun: bool,
    /// Late seqs it accounts for.
    pub late: Vec<Seq>,
    /// Rows and markers to be written with it.
    pub changes: Changes,
}

impl Stretch {
    /// The stretch a page stands for.
    pub(crate) fn of(page: Page, serial: u64) -> Self {
        let late = page.messages.iter().take_while(|m| m.late).map(|m| m.seq);
        let late: Vec<Seq> = late.collect();
        Self {
            serial,
            through: page.through,
            oldest: page.messages.get(late.len()).map(|m| m.created_at),
            begun: false,
            late,
            messages: page.messages,
            changes: Changes::default(),
        }
    }
}

/// What decides about a message before it is sent.
pub(crate) struct Planner<'a> {
    pub keys: &'a mut Keys,
    pub meters: &'a Meters,
    pub now: DateTime<Utc>,
    /// The destination keeps the order of keys.
    pub ordered: bool,
    pub fence: &'a Fence,
    /// The last seq taken, as far as is known.
    pub last_seq: Seq,
    /// Up to this one an earlier leader may have sent messages without having settled them.
    pub unsure: Seq,
}

impl Planner<'_> {
    /// Takes the messages out of `stretch` that can be sent now, if there are any; the others become
    /// rows in its changes.
    pub(crate) fn plan(&mut self, stretch: &mut Stretch) -> Option<Batch> {
        let mut messages = std::mem::take(&mut stretch.messages);
        if let Some(first) = messages.iter().position(|m| self.diverts(m)) {
            let rest = messages.split_off(first);
            messages.extend(rest.into_iter().filter_map(|m| self.divert(m, stretch)));
        }
        batch(self.fence, self.ordered, self.last_seq, messages)
    }

    /// Whether a message might not simply be sent. With no blocked keys, as usual, nothing is
    /// hashed and nothing allocated.
    fn diverts(&self, message: &Pending) -> bool {
        message.expires_at.is_some()
            || message.deliver_after.is_some()
            || (!self.keys.is_empty() && message.key.is_some())
    }

    /// The message, if it is to be sent now.
    fn divert(&mut self, message: Pending, stretch: &mut Stretch) -> Option<Pending> {
        if has_expired(&message, self.now) {
            self.meters.expired.increment(1);
            let mut expired = row(&message, DeliveryState::Expired);
            expired.last_error = (message.seq <= self.unsure).then(|| MAY_BE_SENT.to_owned());
            stretch.changes.upsert(expired);
            return None;
        }
        if let Some(at) = message.deliver_after {
            if at <= self.now {
                return Some(message);
            }
            self.meters.scheduled.increment(1);
            let mut scheduled = row(&message, DeliveryState::Scheduled);
            scheduled.next_attempt = Some(at);
            stretch.changes.upsert(scheduled);
            return None;
        }
        match message.key_ref() {
            Some(key) if self.keys.contains(&key) => {
                park(self.keys, self.meters, &message, &key, stretch);
                None
            }
            _ => Some(message),
        }
    }
}

/// What is said of an expired message of which nobody knows.
const MAY_BE_SENT: &str = "the previous relay may have sent it before it expired: that relay \
     stopped before recording the result";

/// Messages as they go to the broker; `None` of none.
pub(crate) fn batch(
    fence: &Fence,
    ordered: bool,
    last_seq: Seq,
    messages: Vec<Pending>,
) -> Option<Batch> {
    (!messages.is_empty()).then(|| Batch {
        fence: fence.clone(),
        messages,
        ordered,
        patience: limits::PUBLISH_PATIENCE,
        last_seq: Some(last_seq),
    })
}

/// Parks `message` behind its blocked key.
pub(crate) fn park(
    keys: &mut Keys,
    meters: &Meters,
    message: &Pending,
    key: &KeyRef,
    stretch: &mut Stretch,
) {
    meters.parked.increment(1);
    match keys.park(key, message.seq, message.late) {
        Park::Row => {
            let mut parked = row(message, DeliveryState::Parked);
            parked.blocks_key = true;
            stretch.changes.upsert(parked);
        }
        Park::NewMarker => stretch.changes.marker(key.clone(), Some(message.seq)),
        Park::Absorbed => {}
    }
}

/// Whether `message` may no longer be sent. One that an operator asked for again may.
pub(crate) fn has_expired(message: &Pending, now: DateTime<Utc>) -> bool {
    message.redelivery == 0 && message.expires_at.is_some_and(|at| at <= now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::changes::Ledger;
    use crate::engine::testing::{fence, pending};
    use chrono::TimeDelta;

    struct Bench {
        keys: Keys,
        meters: Meters,
        fence: Fence,
        now: DateTime<Utc>,
    }

    impl Bench {
        fn new() -> Self {
            Self {
                keys: Keys::default(),
                meters: Meters::new("d"),
                fence: fence(),
                now: Utc::now(),
            }
        }

        fn plan(&mut self, stretch: &mut Stretch) -> Option<Batch> {
            Planner {
                keys: &mut self.keys,
                meters: &self.meters,
                now: self.now,
                ordered: true,
                fence: &self.fence,
                last_seq: 9_999,
                unsure: 0,
            }
            .plan(stretch)
        }
    }

    fn page(through: Seq, messages: Vec<Pending>) -> Stretch {
        let page = Page {
            messages,
            through,
            ..Page::default()
        };
        Stretch::of(page, 0)
    }

    #[test]
    fn an_ordinary_page_becomes_one_batch_without_copying_a_message() {
        let messages: Vec<_> = (1..=8_192).map(|seq| pending(seq, Some("k"))).collect();
        let before = messages.as_ptr();
        let mut stretch = page(8_192, messages);
        let batch = Bench::new().plan(&mut stretch).expect("a batch");
        assert_eq!(batch.messages.as_ptr(), before);
        assert_eq!(batch.last_seq, Some(9_999));
        assert!(stretch.changes.is_empty());
    }

    #[test]
    fn what_must_wait_or_came_too_late_is_a_row_and_not_sent() {
        let mut bench = Bench::new();
        let mut scheduled = pending(4, Some("s"));
        scheduled.deliver_after = Some(bench.now + TimeDelta::hours(1));
        let mut expired = pending(5, None);
        expired.expires_at = Some(bench.now);
        let blocked = pending(6, Some("blocked"));
        bench.keys.block(&blocked.key_ref().expect("has a key"));
        let mut late = pending(1, Some("blocked"));
        late.late = true;
        let messages = vec![late, pending(3, Some("k")), scheduled, expired, blocked];
        let mut stretch = page(10, messages);
        let batch = bench.plan(&mut stretch).expect("a batch");
        let seqs: Vec<Seq> = batch.messages.iter().map(|m| m.seq).collect();
        assert_eq!(seqs, [3]);
        assert_eq!(stretch.late, [1]);
        let mut ledger = Ledger::default();
        ledger.changed(std::mem::take(&mut stretch.changes));
        let rows = ledger.take(0).upsert;
        let rows: Vec<_> = rows.iter().map(|r| (r.seq, r.state)).collect();
        let expected = [
            (1, DeliveryState::Parked),
            (4, DeliveryState::Scheduled),
            (5, DeliveryState::Expired),
            (6, DeliveryState::Parked),
        ];
        assert_eq!(rows, expected);
        assert!(bench.plan(&mut page(12, vec![])).is_none());
    }

    #[test]
    fn a_message_that_was_asked_for_again_does_not_expire() {
        let mut message = pending(1, None);
        message.expires_at = Some(DateTime::UNIX_EPOCH);
        assert!(has_expired(&message, Utc::now()));
        message.redelivery = 1;
        assert!(!has_expired(&message, Utc::now()));
    }
}
