//! Counts the seqs of the window that have no message.

use std::ops::Range;

use chrono::{DateTime, Utc};
use outbox_core::{Committed, Extent, Seq};

/// The absent seqs between the messages that were read so far.
pub(crate) struct Gaps {
    window: Range<DateTime<Utc>>,
    retained_since: Option<DateTime<Utc>>,
    /// The seq after the last message.
    next: Seq,
    /// Whether a gap after the last message can reach into the window, and is not retention's work.
    is_counting: bool,
    pub count: u64,
    longest: Range<Seq>,
}

impl Gaps {
    pub fn new(window: Range<DateTime<Utc>>, extent: &Extent) -> Self {
        Self {
            window,
            retained_since: extent.retained_since,
            next: extent.from,
            is_counting: extent.retained_since.is_none(),
            count: 0,
            longest: 0..0,
        }
    }

    /// Takes the next message by seq.
    pub fn take(&mut self, message: &Committed) {
        let at = message.created_at;
        if at >= self.window.start {
            self.end_before(message.seq);
        }
        self.next = message.seq + 1;
        self.is_counting = at < self.window.end && Some(at) >= self.retained_since;
    }

    /// There is no further message before `seq`.
    pub fn end_before(&mut self, seq: Seq) {
        if self.is_counting && seq > self.next {
            self.count += (seq - self.next).unsigned_abs();
            if seq - self.next > self.longest.end - self.longest.start {
                self.longest = self.next..seq;
            }
        }
    }

    /// Returns the note for the report, if a seq is absent.
    pub fn note(&self) -> Option<String> {
        let (count, first, last) = (self.count, self.longest.start, self.longest.end - 1);
        (count > 0).then(|| {
            format!(
                "{count} seq(s) of this range have no message in the outbox, and were not compared \
                 (longest run: {first} to {last}). A rollback, an open transaction and a row that \
                 was deleted before it was sent all look like this"
            )
        })
    }
}
