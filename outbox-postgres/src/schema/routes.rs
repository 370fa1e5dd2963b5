//! Routes: which topics go to which destination, in which range of seqs.

use std::collections::HashMap;

use outbox_core::store_rules::Route;
use outbox_core::{Seq, StoreError, TopicPattern};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};

use crate::error::{OrStoreError, corrupt};
use crate::sql::{OPEN_ROUTES, ROUTES, Statements};

/// Routes that name one topic, and routes with a `*`. The first kind is much cheaper to match.
fn by_kind(routes: Vec<Route>) -> (Vec<Route>, Vec<Route>) {
    let is_exact = |route: &Route| !route.pattern.as_str().contains('*');
    routes.into_iter().partition(is_exact)
}

fn decode(rows: sqlx::Result<Vec<PgRow>>) -> Result<Vec<Route>, StoreError> {
    let doing = "read the routes";
    let route = |row: &PgRow| {
        let pattern: &str = row.get(1);
        let pattern = pattern
            .parse()
            .map_err(|e| corrupt(doing, format!("{e}")))?;
        Ok(Route::new(row.get(0), pattern, row.get(2), row.get(3)))
    };
    rows.or_store(doing)?.iter().map(route).collect()
}

/// The routes of one destination.
#[derive(Debug)]
pub(crate) struct Routes {
    exact: Vec<Route>,
    wildcards: Vec<Route>,
}

impl Routes {
    fn new(routes: Vec<Route>) -> Self {
        let (exact, wildcards) = by_kind(routes);
        Self { exact, wildcards }
    }

    pub(crate) async fn read(
        connection: &mut PgConnection,
        statements: &Statements,
        destination: &str,
    ) -> Result<Self, StoreError> {
        let query = statements.query(OPEN_ROUTES).bind(destination);
        decode(query.fetch_all(connection).await).map(Self::new)
    }

    fn all(&self) -> impl Iterator<Item = &Route> {
        self.exact.iter().chain(&self.wildcards)
    }

    /// Returns the destination's patterns at `seq`.
    pub(crate) fn patterns_at(&self, seq: Seq) -> Vec<TopicPattern> {
        self.patterns_within(seq, seq).cloned().collect()
    }

    /// Returns the destination's patterns for any seq from `lo` through `hi`.
    pub(crate) fn patterns_within(&self, lo: Seq, hi: Seq) -> impl Iterator<Item = &TopicPattern> {
        let routes = self.all().filter(move |route| route.overlaps(lo, hi));
        routes.map(|route| &route.pattern)
    }

    /// Returns whether a message is routed to this destination.
    pub(crate) fn ours(&self, seq: Seq, topic: &str) -> bool {
        let names = |route: &Route| route.pattern.as_str() == topic && route.overlaps(seq, seq);
        self.exact.iter().any(names) || self.wildcards.iter().any(|r| r.covers(topic, seq))
    }

    /// The last seq, from `from` on, up to which the destination's patterns are the same.
    pub(crate) fn same_until(&self, from: Seq) -> Seq {
        let starts = self.all().map(|route| route.from);
        let ends = self.all().filter_map(|route| route.to).map(|to| to + 1);
        let next = starts.chain(ends).filter(|&boundary| boundary > from).min();
        next.map_or(Seq::MAX, |boundary| boundary - 1)
    }
}

/// The routes of every destination. They only decide which messages count as unrouted.
#[derive(Debug, Default)]
pub(crate) struct AllRoutes {
    exact: HashMap<String, Vec<Route>>,
    wildcards: Vec<Route>,
}

impl AllRoutes {
    fn new(routes: Vec<Route>) -> Self {
        let (named, wildcards) = by_kind(routes);
        let mut exact: HashMap<_, Vec<_>> = HashMap::new();
        for route in named {
            let topic = route.pattern.to_string();
            exact.entry(topic).or_default().push(route);
        }
        Self { exact, wildcards }
    }

    pub(crate) async fn read(
        connection: &mut PgConnection,
        statements: &Statements,
    ) -> Result<Self, StoreError> {
        decode(statements.query(ROUTES).fetch_all(connection).await).map(Self::new)
    }

    fn of(&self, topic: &str) -> impl Iterator<Item = &Route> {
        let wildcards = self.wildcards.iter();
        let exact = self.exact.get(topic).into_iter().flatten();
        exact.chain(wildcards.filter(move |route| route.pattern.matches(topic)))
    }

    /// Whether any destination covers `topic` somewhere from `from` through `through`.
    pub(crate) fn any_covers(&self, from: Seq, through: Seq, topic: &str) -> bool {
        self.of(topic).any(|route| route.overlaps(from, through))
    }

    /// Whether one route covers `topic` all the way from `from` through `through`.
    pub(crate) fn throughout(&self, from: Seq, through: Seq, topic: &str) -> bool {
        let spans = |route: &Route| route.overlaps(from, from) && route.overlaps(through, through);
        self.of(topic).any(spans)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes(list: &[(&str, Seq, Option<Seq>)]) -> Vec<Route> {
        let route = |&(pattern, from, to): &(&str, Seq, Option<Seq>)| {
            Route::new("a", pattern.parse().expect("valid"), from, to)
        };
        list.iter().map(route).collect()
    }

    #[test]
    fn a_change_of_patterns_takes_effect_at_its_seq() {
        let routes = Routes::new(routes(&[("old", 1, Some(9)), ("n*w", 10, None)]));
        assert_eq!(routes.same_until(1), 9);
        assert_eq!(routes.same_until(10), Seq::MAX);
        assert!(routes.ours(9, "old") && !routes.ours(10, "old"));
        assert!(!routes.ours(9, "new") && routes.ours(10, "new"));
        assert_eq!(routes.patterns_at(10), ["n*w".parse().unwrap()]);
    }

    #[test]
    fn topic_is_covered_when_any_route_overlaps_the_range() {
        for pattern in ["x", "x*"] {
            let routes = AllRoutes::new(routes(&[(pattern, 5, Some(9))]));
            assert!(routes.any_covers(9, 12, "x"));
            assert!(!routes.any_covers(10, 12, "x"));
            assert!(!routes.any_covers(9, 12, "y"));
            assert!(routes.throughout(5, 9, "x") && !routes.throughout(5, 10, "x"));
        }
    }
}
