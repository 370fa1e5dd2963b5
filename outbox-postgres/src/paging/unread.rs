//! The rows at or below a reader's position that were not handed out yet. Later pages return them
//! as late rows.

use outbox_core::Seq;

use super::ranges::write_ranges;
use super::snapshot::Snapshot;

/// Rows in these gaps that the snapshot does not show.
#[derive(Debug, Default)]
pub(crate) struct Unread<'a> {
    /// Both ends included.
    pub(crate) gaps: Vec<(Seq, Seq)>,
    /// With `None`, all rows in the gaps are unread.
    pub(crate) since: Option<&'a Snapshot>,
}

impl Unread<'_> {
    /// Returns SQL that excludes these rows, to append to a condition on the message row `m`.
    pub(crate) fn left_out(&self) -> String {
        if self.gaps.is_empty() {
            return String::new();
        }
        let gaps = write_ranges(&self.gaps);
        let shown = self.since.map_or(String::new(), |since| {
            format!(" or pg_visible_in_snapshot(m.xid, '{since}')")
        });
        format!(" and (not m.seq <@ '{gaps}'::int8multirange{shown})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_gap_only_what_the_snapshot_shows_is_left_in() {
        let snapshot = "5:5:".parse().expect("a snapshot");
        let mut unread = Unread {
            gaps: vec![(3, 4), (7, 7)],
            since: None,
        };
        let all = " and (not m.seq <@ '{[3,4],[7,7]}'::int8multirange)";
        assert_eq!(unread.left_out(), all);
        unread.since = Some(&snapshot);
        let shown = " or pg_visible_in_snapshot(m.xid, '5:5:'))";
        assert!(unread.left_out().ends_with(shown));
        unread.gaps.clear();
        assert_eq!(unread.left_out(), "");
    }
}
