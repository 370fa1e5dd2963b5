//! How much disk a store's messages use, and which retention fits a limit.

use std::time::Duration;

use crate::admin::Maintenance;

const DAY: Duration = Duration::from_secs(86_400);

/// A shorter history says too little about a day.
const HISTORY_MIN: Duration = Duration::from_secs(600);

/// The disk use of a store's messages, with their indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUse {
    /// The retained messages, in any order.
    pub slices: Vec<DiskSlice>,
    /// Bytes that a shorter retention would not free.
    pub fixed_bytes: u64,
    /// The store keeps messages this long, whatever this login asks for.
    pub retention_min: Duration,
    /// Some messages matched no destination, and no operator has resent or forgotten them.
    pub has_unrouted: bool,
    /// What keeps retention from deleting messages, whatever their age.
    pub holds: Vec<RetentionHold>,
}

/// A range of seqs whose messages leave the store at about the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskSlice {
    /// Its measured or estimated size.
    pub bytes: u64,
    /// The age of its first message.
    pub oldest: Duration,
    /// The age of its last message.
    pub newest: Duration,
}

impl DiskSlice {
    /// Returns a slice. The ages are in seconds, and negative ones count as 0.
    pub fn new(bytes: u64, oldest: f64, newest: f64) -> Self {
        let age = |seconds: f64| Duration::try_from_secs_f64(seconds).unwrap_or_default();
        Self {
            bytes,
            oldest: age(oldest.max(newest)),
            newest: age(newest),
        }
    }

    /// Returns the bytes that arrived within `window`, assuming an even rate.
    fn bytes_within(&self, window: Duration) -> f64 {
        let inside = window.saturating_sub(self.newest);
        match self.oldest <= window {
            true => self.bytes as f64,
            false if inside.is_zero() => 0.0,
            false => self.bytes as f64 * inside.div_duration_f64(self.oldest - self.newest),
        }
    }
}

impl DiskUse {
    /// Returns the total size.
    pub fn bytes(&self) -> u64 {
        self.fixed_bytes + self.slices.iter().map(|slice| slice.bytes).sum::<u64>()
    }

    /// Returns the growth over the last day, or over the retained history if that is shorter.
    /// `None` if the history is under ten minutes.
    pub fn bytes_per_day(&self) -> Option<f64> {
        let window = self.slices.iter().map(|slice| slice.oldest).max()?.min(DAY);
        let bytes: f64 = self.slices.iter().map(|s| s.bytes_within(window)).sum();
        (window >= HISTORY_MIN).then(|| bytes * DAY.div_duration_f64(window))
    }

    /// Returns `policy` with the longest retention that brings the size down to `max_bytes`. Such
    /// a round deletes outside the schedule too. The store may stay larger: retention keeps what
    /// waits for a destination, and is not shortened while it would delete unrouted messages.
    pub fn fit(&self, policy: &Maintenance, max_bytes: u64) -> Maintenance {
        let mut oldest_first = self.slices.clone();
        oldest_first.sort_by_key(|slice| std::cmp::Reverse(slice.newest));
        let (mut fitted, mut bytes) = (policy.clone(), self.bytes());
        for slice in oldest_first {
            if bytes <= max_bytes || self.has_unrouted {
                break;
            }
            bytes -= slice.bytes;
            fitted.retention = fitted.retention.min(slice.newest);
            fitted.removes = true;
        }
        fitted
    }
}

/// A reason why retention cannot delete messages.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetentionHold {
    /// The destination that needs them. Empty for [`HoldCause::NoDestination`].
    pub destination: String,
    /// Why it does.
    pub cause: HoldCause,
    /// The age of the oldest.
    pub age: Duration,
}

/// Why messages are still needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HoldCause {
    /// No destination is declared yet.
    NoDestination,
    /// The destination has not read them, and is paused.
    Paused,
    /// The destination has not read them: it has no relay, has an outage or is slow.
    Unread,
    /// They come after an open gap.
    Gap,
    /// They follow the marker of a blocked key.
    BlockedKey,
}

impl RetentionHold {
    /// Reads a row of a store's query. `cause` is `none`, `paused`, `unread`, `gap` or `key`.
    pub fn new(destination: String, cause: &str, seconds: f64) -> Self {
        Self {
            destination,
            cause: match cause {
                "none" => HoldCause::NoDestination,
                "paused" => HoldCause::Paused,
                "gap" => HoldCause::Gap,
                "key" => HoldCause::BlockedKey,
                _ => HoldCause::Unread,
            },
            age: Duration::try_from_secs_f64(seconds).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: f64 = 3_600.0;

    fn of(slices: &[(u64, f64, f64)]) -> DiskUse {
        let slice = |&(bytes, old, new): &_| DiskSlice::new(bytes, old * HOUR, new * HOUR);
        DiskUse {
            slices: slices.iter().map(slice).collect(),
            fixed_bytes: 10,
            ..DiskUse::default()
        }
    }

    #[test]
    fn retention_shrinks_only_until_the_rest_fits() {
        let disk = of(&[(100, 1.0, 0.0), (5, 9_000.0, 72.0), (100, 48.0, 24.0)]);
        let policy = Maintenance {
            retention: DAY * 7,
            removes: false,
        };
        assert_eq!(disk.fit(&policy, 215), policy);
        for (max_bytes, days) in [(214, 3), (210, 3), (209, 1), (110, 1), (109, 0), (1, 0)] {
            let fitted = disk.fit(&policy, max_bytes);
            assert_eq!((fitted.retention, fitted.removes), (DAY * days, true));
        }
    }

    #[test]
    fn growth_counts_only_the_last_day() {
        assert_eq!(of(&[(100, 0.1, 0.0)]).bytes_per_day(), None);
        assert_eq!(of(&[(100, 6.0, 0.0)]).bytes_per_day(), Some(400.0));
        let week = of(&[(9_000, 160.0, 40.0), (200, 36.0, 12.0), (50, 12.0, 0.0)]);
        assert_eq!(week.bytes_per_day(), Some(150.0));
    }
}
