//! Which messages a destination covers, from which seq on.

use outbox_core::store_rules::Route;
use outbox_core::{Seq, StoreError};
use sqlx::SqliteConnection;

use super::row::{get, now};
use crate::error::{corrupt, failed};
use crate::limits::RELAY_SILENCE_MAX;

/// The routes of all destinations that are effective after some seq.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Routes {
    all: Vec<Route>,
    /// The destination that counts messages without a route.
    counter: Option<String>,
}

impl Routes {
    /// Reads the routes that are effective after the seq `after`.
    pub(crate) async fn read(tx: &mut SqliteConnection, after: Seq) -> Result<Self, StoreError> {
        const ROUTES: &str = "SELECT destination, pattern, from_seq, to_seq FROM outbox_route \
             WHERE to_seq IS NULL OR to_seq > ? ORDER BY id";
        // A destination with a live leader comes first, because any other would count nothing.
        const COUNTER: &str = "SELECT d.name FROM outbox_destination d \
             LEFT JOIN outbox_lease l ON l.destination = d.name \
             LEFT JOIN outbox_relay r ON r.instance = l.owner WHERE NOT d.paused \
             ORDER BY coalesce(r.beat_at, 0) < ?, d.id LIMIT 1";
        let rows = sqlx::query(ROUTES).bind(after).fetch_all(&mut *tx).await;
        let silent = now() - RELAY_SILENCE_MAX.as_micros() as i64;
        let counter = sqlx::query(COUNTER).bind(silent).fetch_optional(tx).await;
        let counter = counter.map_err(|e| failed("read the routes", e))?;
        let mut all = Vec::new();
        for row in rows.map_err(|e| failed("read the routes", e))? {
            let pattern: &str = get(&row, 1)?;
            let pattern = pattern
                .parse()
                .map_err(|_| corrupt("topic pattern", pattern))?;
            let (from, to) = (get(&row, 2)?, get(&row, 3)?);
            all.push(Route::new(get(&row, 0)?, pattern, from, to));
        }
        let counter = counter.map(|row| get(&row, 0)).transpose()?;
        Ok(Self { all, counter })
    }

    /// Whether `destination` is the one that counts messages without a route.
    pub(crate) fn counts_unrouted(&self, destination: &str) -> bool {
        self.counter.as_deref() == Some(destination)
    }

    /// Whether any destination covers the message.
    pub(crate) fn cover(&self, topic: &str, seq: Seq) -> bool {
        self.all.iter().any(|r| r.covers(topic, seq))
    }

    /// Whether `destination` covers the message.
    pub(crate) fn cover_for(&self, destination: &str, topic: &str, seq: Seq) -> bool {
        let mut own = self.all.iter().filter(|r| r.destination == destination);
        own.any(|r| r.covers(topic, seq))
    }

    /// Returns an SQL condition that `destination` covers the message `m`. Patterns and seqs are
    /// literals in it, which is safe because a parsed pattern cannot contain a quote.
    pub(crate) fn condition(&self, destination: &str) -> String {
        any(self.all.iter().filter(|r| r.destination == destination))
    }

    /// The same for messages that any destination covers.
    pub(crate) fn condition_of_all(&self) -> String {
        any(self.all.iter())
    }
}

fn any<'a>(routes: impl Iterator<Item = &'a Route>) -> String {
    let terms: Vec<String> = routes.map(term).collect();
    match terms.is_empty() {
        true => "0".to_owned(),
        false => format!("({})", terms.join(" OR ")),
    }
}

/// `*` means the same in a pattern and in GLOB. Unlike LIKE, GLOB is case-sensitive.
fn term(route: &Route) -> String {
    let mut term = format!("(m.seq >= {}", route.from);
    if let Some(to) = route.to {
        term.push_str(&format!(" AND m.seq <= {to}"));
    }
    if !route.pattern.is_all() {
        term.push_str(&format!(" AND m.topic GLOB '{}'", route.pattern));
    }
    term + ")"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(destination: &str, pattern: &str, from: Seq, to: Option<Seq>) -> Route {
        Route::new(destination, pattern.parse().expect("pattern"), from, to)
    }

    #[tokio::test]
    async fn the_sql_condition_agrees_with_the_patterns() {
        let all = vec![
            route("d", "a.*", 1, Some(5)),
            route("d", "a_b", 3, None),
            route("e", "*", 1, None),
            route("f", "*x*y", 1, None),
        ];
        let routes = Routes { all, counter: None };
        let mut connection = <SqliteConnection as sqlx::Connection>::connect(":memory:")
            .await
            .expect("open");
        for topic in ["a.b", "a.", "a", "a_b", "aXb", "A.b", "x.y", "axbyc", "xy"] {
            for seq in 1..8 {
                for destination in ["d", "e", "f", "g"] {
                    let sql = format!(
                        "SELECT {} FROM (SELECT {seq} AS seq, '{topic}' AS topic) m",
                        routes.condition(destination)
                    );
                    let row = sqlx::query(sqlx::AssertSqlSafe(sql))
                        .fetch_one(&mut connection)
                        .await;
                    let covered: bool = get(&row.expect("query"), 0).expect("bool");
                    let expected = routes.cover_for(destination, topic, seq);
                    assert_eq!(covered, expected, "{destination} {topic} {seq}");
                }
            }
        }
    }
}
