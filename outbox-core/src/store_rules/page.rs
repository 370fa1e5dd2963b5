//! Where a list of messages ends: a page, the due messages, or a key's parked ones.

use crate::delivery::PageLimit;

/// Counts rows and bytes against a [`PageLimit`].
#[derive(Clone, Debug)]
pub struct PageFill {
    limit: PageLimit,
    rows: usize,
    bytes: usize,
}

impl PageFill {
    /// Returns an empty page.
    pub fn new(limit: PageLimit) -> Self {
        Self {
            limit,
            rows: 0,
            bytes: 0,
        }
    }

    /// Counts a row of `bytes`, and returns whether it fits. A message of another destination has
    /// 0 bytes. The first row that has any always fits.
    pub fn takes(&mut self, bytes: usize) -> bool {
        let fits = self.rows < self.limit.rows.max(1)
            && (self.bytes == 0 || self.bytes + bytes <= self.limit.bytes);
        self.rows += 1;
        self.bytes += bytes;
        fits
    }

    /// Returns the number of rows to read: one more than fit, to detect a next page.
    pub fn rows_to_read(&self) -> i64 {
        i64::try_from(self.limit.rows.max(1))
            .unwrap_or(i64::MAX)
            .saturating_add(1)
    }
}
