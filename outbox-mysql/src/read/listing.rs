//! Bounds a result by bytes, which `LIMIT` cannot do.

use std::ops::ControlFlow;

use outbox_core::PageLimit;
use outbox_core::limits::PAGE_BYTES_MAX;
use outbox_core::store_rules::PageFill;

/// How many rows to ask for, learnt from the size of the last messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RowsHint(usize);

impl Default for RowsHint {
    fn default() -> Self {
        Self(usize::MAX)
    }
}

/// A list of messages that is being read.
pub(crate) struct Listing<'a> {
    fill: PageFill,
    hint: &'a mut RowsHint,
    rows_max: usize,
    taken: usize,
    discarded_bytes: usize,
    /// A row did not fit.
    pub is_full: bool,
}

impl<'a> Listing<'a> {
    pub(crate) fn new(mut limit: PageLimit, hint: &'a mut RowsHint) -> Self {
        limit.rows = limit.rows.min(hint.0).max(1);
        Self {
            fill: PageFill::new(limit),
            hint,
            rows_max: limit.rows,
            taken: 0,
            discarded_bytes: 0,
            is_full: false,
        }
    }

    /// Returns the statement's `LIMIT`.
    pub(crate) fn rows_to_read(&self) -> i64 {
        self.fill.rows_to_read()
    }

    /// Returns whether the next row, of `bytes`, belongs to the list.
    pub(crate) fn takes(&mut self, bytes: usize) -> bool {
        if !self.is_full && self.fill.takes(bytes) {
            self.taken += 1;
            return true;
        }
        if !self.is_full {
            self.hint.0 = match self.taken < self.rows_max {
                true => self.taken,
                false => self.hint.0.saturating_add(self.hint.0 / 2 + 1),
            };
        }
        self.is_full = true;
        self.discarded_bytes += bytes;
        false
    }

    /// Abandons the result when a new connection costs less than reading the rest.
    pub(crate) fn flow(&self) -> ControlFlow<()> {
        match self.discarded_bytes > 2 * PAGE_BYTES_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}
