//! Operator requests: resend, discard and unblock.

use std::collections::HashSet;

use crate::delivery::{Request, RequestAction, Requested};
use crate::message::limits::REQUEST_MESSAGES_MAX;
use crate::message::{DeliveryState, Exception, Seq};

/// Returns the seqs that a store found for a [`Selection`](crate::Selection), sorted and without
/// duplicates. Their number is the count that the operator sees.
pub fn selected(mut found: Vec<Seq>) -> Vec<Seq> {
    found.sort_unstable();
    found.dedup();
    found
}

/// The rows that a store writes for one request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequestPlan {
    /// The seqs of each row. A row holds at most [`REQUEST_MESSAGES_MAX`] seqs, and at most one
    /// second's worth if there is a rate. Empty if there is nothing to write.
    pub parts: Vec<Vec<Seq>>,
    /// Messages per second for every row: at least 1, and within an SQL `integer`.
    pub rate: Option<i32>,
}

impl RequestPlan {
    /// Plans a request for `seqs`.
    ///
    /// `queued` holds the seqs of resends that the leader has not applied yet. A resend skips
    /// them, so that a repeated command sends no duplicates; other actions ignore `queued`. The
    /// store includes rate-limited resends in `queued` only if `rate` is set, because they can
    /// take days.
    pub fn new(
        action: RequestAction,
        seqs: &[Seq],
        rate: Option<u32>,
        queued: &HashSet<Seq>,
    ) -> Self {
        let mut seqs = selected(seqs.to_vec());
        if action == RequestAction::Resend {
            seqs.retain(|seq| !queued.contains(seq));
        }
        let size = rate.map_or(usize::MAX, |rate| rate as usize);
        let parts = seqs.chunks(size.clamp(1, REQUEST_MESSAGES_MAX));
        Self {
            parts: parts.map(<[Seq]>::to_vec).collect(),
            rate: rate.map(|rate| i32::try_from(rate.max(1)).unwrap_or(i32::MAX)),
        }
    }

    /// Plans a [retry](crate::Operate::retry). Without `seqs`, that is one empty row.
    pub fn retry(seqs: &[Seq], rate: Option<u32>, queued: &HashSet<Seq>) -> Self {
        match seqs {
            [] => Self {
                parts: vec![Vec::new()],
                rate: None,
            },
            _ => Self::new(RequestAction::Resend, seqs, rate, queued),
        }
    }
}

impl Requested {
    /// Returns whether a [retry](crate::Operate::retry) still applies to this message. A store
    /// leaves the others out when the leader reads the request.
    pub fn is_unsent(&self) -> bool {
        let record = self.exception.as_ref();
        record.is_some_and(|record| record.state != DeliveryState::Discarded)
    }

    /// Returns the record from which a sent message is resent. It is like that of a dead message
    /// that blocks no key.
    #[doc(hidden)]
    pub fn sent_record(&self) -> Exception {
        Exception {
            seq: self.seq,
            topic: self.topic.clone(),
            key: self.key.clone(),
            state: DeliveryState::Dead,
            attempts: 0,
            next_attempt: None,
            last_error: None,
            redelivery: 0,
            blocks_key: false,
        }
    }
}

impl Request {
    /// Gives a [`Requested::sent_record`] to the sent messages of a resend that are among
    /// `with_due_time`.
    ///
    /// The leader takes a message without a record for parked if it follows its key's marker. A
    /// message with a due time is never parked, and only the store knows which those are.
    #[doc(hidden)]
    pub fn mark_sent(&mut self, with_due_time: &HashSet<Seq>, cursor: Seq) {
        if self.action != RequestAction::Resend {
            return;
        }
        for message in &mut self.messages {
            let is_sent = message.exception.is_none() && message.seq <= cursor;
            if is_sent && with_due_time.contains(&message.seq) {
                message.exception = Some(message.sent_record());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_resend_skips_queued_messages() {
        let plan = |action| RequestPlan::new(action, &[3, 1, 2, 3], None, &[2].into()).parts;
        assert_eq!(plan(RequestAction::Resend), [[1, 3]]);
        assert_eq!(plan(RequestAction::Discard), [[1, 2, 3]]);
    }

    #[test]
    fn rate_bounds_the_size_of_a_row() {
        let plan = |count: Seq, rate| {
            let seqs: Vec<Seq> = (1..=count).collect();
            let plan = RequestPlan::new(RequestAction::Resend, &seqs, rate, &HashSet::new());
            (plan.parts.iter().map(Vec::len).collect(), plan.rate)
        };
        assert_eq!(plan(0, None), (vec![], None));
        assert_eq!(plan(1_001, None), (vec![1_000, 1], None));
        assert_eq!(plan(25, Some(10)), (vec![10, 10, 5], Some(10)));
        assert_eq!(plan(2, Some(0)), (vec![1, 1], Some(1)));
        let fastest = plan(1_001, Some(u32::MAX));
        assert_eq!(fastest, (vec![1_000, 1], Some(i32::MAX)));
    }
}
