//! Route matching.

use crate::delivery::DestinationName;
use crate::message::{Seq, TopicPattern};

/// One topic pattern of one destination, effective for a range of seqs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Route {
    /// The destination that receives the matching messages.
    pub destination: DestinationName,
    /// The topics that match.
    pub pattern: TopicPattern,
    /// The first seq of the range.
    pub from: Seq,
    /// The last seq of the range, inclusive. `None` while the route is open.
    pub to: Option<Seq>,
}

impl Route {
    /// Creates a route that is effective from `from` through `to`.
    pub fn new(destination: &str, pattern: TopicPattern, from: Seq, to: Option<Seq>) -> Self {
        Self {
            destination: destination.to_owned(),
            pattern,
            from,
            to,
        }
    }

    /// Returns whether the route is effective for any seq from `from` through `through`.
    pub fn overlaps(&self, from: Seq, through: Seq) -> bool {
        self.from <= through && self.to.is_none_or(|to| from <= to)
    }

    /// Returns whether the route covers the message with this topic and seq.
    pub fn covers(&self, topic: &str, seq: Seq) -> bool {
        self.overlaps(seq, seq) && self.pattern.matches(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(from: Seq, to: Option<Seq>) -> Route {
        Route::new("d", "a.*".parse().expect("valid"), from, to)
    }

    #[test]
    fn route_covers_matching_topics_at_both_ends_of_its_range() {
        let covered = (1..9).filter(|&seq| route(3, Some(5)).covers("a.b", seq));
        assert_eq!(covered.collect::<Vec<_>>(), [3, 4, 5]);
        assert!(!route(3, Some(5)).covers("b.b", 4));
        assert!(route(3, None).covers("a.b", Seq::MAX));
    }

    #[test]
    fn route_overlaps_a_range_that_shares_one_seq() {
        let route = route(3, Some(5));
        assert!(route.overlaps(1, 3) && route.overlaps(5, 9));
        assert!(!route.overlaps(1, 2) && !route.overlaps(6, 9));
    }
}
