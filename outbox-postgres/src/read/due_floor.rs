//! Where a session starts to scan for due rows.
//!
//! Each retry leaves a dead entry at the front of `delivery_due_idx`, until the next vacuum. A scan
//! from the front would step over all of them in every turn. Only the leader writes these rows, so
//! it knows a position that no live row is before.

use std::time::{Duration, Instant};

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{Exception, Seq};

/// A scan starts at the front this often, so that it also finds a row that was edited by hand.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(10);

/// A row's `next_attempt` and seq.
type Position = (DateTime<Utc>, Seq);

const FRONT: Position = (DateTime::UNIX_EPOCH, 0);

/// The position that no row is before.
#[derive(Debug)]
pub(crate) struct DueFloor {
    position: Position,
    full_scan_at: Instant,
}

impl Default for DueFloor {
    fn default() -> Self {
        Self {
            position: FRONT,
            full_scan_at: Instant::now(),
        }
    }
}

impl DueFloor {
    /// Returns where the next scan starts.
    pub(crate) fn start(&mut self) -> Position {
        if self.full_scan_at.elapsed() >= FULL_SCAN_INTERVAL {
            self.reset();
        }
        self.position
    }

    /// Makes the next scan start at the front. Returns whether the last one did not.
    pub(crate) fn reset(&mut self) -> bool {
        std::mem::take(self).position != FRONT
    }

    /// Records the first row that a scan found.
    pub(crate) fn found(&mut self, first: Position) {
        self.position = first;
    }

    /// Records rows that are being written.
    pub(crate) fn written(&mut self, rows: &[Exception]) {
        if let Some(at) = rows.iter().filter_map(|row| row.next_attempt).min() {
            // The server keeps only microseconds.
            self.position = self.position.min((at - TimeDelta::microseconds(1), 0));
        }
    }
}
