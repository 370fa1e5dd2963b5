//! What one snapshot of the server shows: which transactions had ended when it was taken.

use std::fmt;
use std::str::FromStr;

/// A `pg_snapshot`. Transactions below `xmax` had ended, except those in `running`. One at or above
/// `xmax` had not ended, but may have begun: `xmax` is the latest *ended* transaction plus one, so
/// it does not bound the running ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    xmin: u64,
    xmax: u64,
    /// Sorted, without duplicates.
    running: Vec<u64>,
}

impl Snapshot {
    /// The lowest transaction that had not ended.
    pub(crate) fn xmin(&self) -> u64 {
        self.xmin
    }

    /// Whether it shows nothing at all: the first transaction of a cluster is 3.
    pub(crate) fn is_blank(&self) -> bool {
        self.xmax <= 3
    }

    /// Whether `xid` had ended, so that whatever it committed is shown.
    pub(crate) fn shows(&self, xid: u64) -> bool {
        xid < self.xmax && self.running.binary_search(&xid).is_err()
    }

    /// The lowest transaction that this snapshot shows and `earlier` did not: rows that became
    /// visible in between are of this one or of later ones. `None`: nothing became visible.
    pub(crate) fn first_ended_since(&self, earlier: &Self) -> Option<u64> {
        let ran = earlier.running.iter().copied().find(|&x| self.shows(x));
        // This takes at most one step more than there are running transactions.
        ran.or_else(|| (earlier.xmax..self.xmax).find(|&x| self.shows(x)))
    }

    /// Extends the 32 bits that `pg_locks` shows to a full xid. A running transaction is less than
    /// 2³¹ away from any snapshot, or the server would have stopped.
    pub(crate) fn full_xid(&self, low_bits: u32) -> u64 {
        let near = low_bits.wrapping_sub(self.xmax as u32).cast_signed();
        self.xmax.saturating_add_signed(near.into())
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:", self.xmin, self.xmax)?;
        for (index, xid) in self.running.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{xid}")?;
        }
        Ok(())
    }
}

/// The text is not `xmin:xmax:xid,xid,…`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InvalidSnapshot;

impl FromStr for Snapshot {
    type Err = InvalidSnapshot;

    fn from_str(text: &str) -> Result<Self, InvalidSnapshot> {
        let number = |text: &str| text.parse::<u64>().map_err(|_| InvalidSnapshot);
        let mut parts = text.split(':');
        let (Some(xmin), Some(xmax), Some(running), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(InvalidSnapshot);
        };
        let running = running.split(',').filter(|xid| !xid.is_empty());
        let snapshot = Self {
            xmin: number(xmin)?,
            xmax: number(xmax)?,
            running: running.map(number).collect::<Result<_, _>>()?,
        };
        let sorted = snapshot.running.is_sorted_by(|a, b| a < b);
        sorted.then_some(snapshot).ok_or(InvalidSnapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(text: &str) -> Snapshot {
        text.parse().expect("a snapshot")
    }

    #[test]
    fn a_snapshot_is_read_as_the_server_writes_it() {
        for text in ["10:20:10,14,15", "10:10:", "3:9:3"] {
            assert_eq!(snapshot(text).to_string(), text);
        }
        for text in ["", "1:2", "1:2:x", "1:2:3:4", "10:20:14,10"] {
            assert_eq!(text.parse::<Snapshot>(), Err(InvalidSnapshot), "{text}");
        }
    }

    #[test]
    fn it_shows_what_had_ended() {
        let s = snapshot("10:20:10,14");
        let shown: Vec<u64> = (8..23).filter(|&xid| s.shows(xid)).collect();
        assert_eq!(shown, [8, 9, 11, 12, 13, 15, 16, 17, 18, 19]);
    }

    #[test]
    fn the_first_that_ended_in_between_may_have_been_beyond_the_earlier_xmax() {
        let earlier = snapshot("10:20:10,14");
        assert_eq!(snapshot("10:20:10,14").first_ended_since(&earlier), None);
        let first = |now: &str| snapshot(now).first_ended_since(&earlier);
        assert_eq!(first("10:20:10"), Some(14));
        assert_eq!(first("10:23:10,14,20,21"), Some(22));
        assert_eq!(first("14:23:14,20"), Some(10));
    }

    #[test]
    fn half_a_number_of_the_lock_table_is_completed_across_a_wrap() {
        let s = snapshot("4294967290:4294967300:4294967290");
        assert_eq!(s.full_xid(2), 4_294_967_298);
        assert_eq!(s.full_xid(4_294_967_290), 4_294_967_290);
        assert_eq!(s.full_xid(7), 4_294_967_303);
    }
}
