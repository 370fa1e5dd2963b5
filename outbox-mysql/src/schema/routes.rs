//! Which messages a destination covers.

use outbox_core::store_rules::Route;
use outbox_core::{Seq, StoreError};

use super::runs::SEQ;
use crate::connect::pool::Db;
use crate::error::corrupt;
use crate::sql::row::get;
use crate::sql::{Sql, sql};

/// The routes of all destinations.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    /// The head's `routes_version` when they were read.
    pub version: Vec<u8>,
    all: Vec<Route>,
}

impl Routes {
    pub(crate) async fn read(db: &mut Db) -> Result<Self, StoreError> {
        let query = sql!(
            "select h.routes_version, t.destination, t.pattern, t.from_seq, t.to_seq \
               from outbox_head h left join outbox_route t on true order by t.id"
        );
        let mut version = Vec::new();
        let read = db.map(query, |row| {
            version = get(row, 0)?;
            let Some(destination) = get::<Option<String>>(row, 1)? else {
                return Ok(None);
            };
            let pattern = get::<String>(row, 2)?
                .parse()
                .map_err(|_| corrupt("topic pattern"))?;
            Ok(Some(Route::new(
                &destination,
                pattern,
                get(row, 3)?,
                get(row, 4)?,
            )))
        });
        let all = read.await?.into_iter().flatten().collect();
        Ok(Self { version, all })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns whether any destination covers the message.
    pub(crate) fn cover(&self, topic: &str, seq: Seq) -> bool {
        self.all.iter().any(|route| route.covers(topic, seq))
    }

    /// Returns the routes of one destination.
    pub(crate) fn of(&self, destination: &str) -> Self {
        let own = self
            .all
            .iter()
            .filter(|route| route.destination == destination);
        Self {
            version: self.version.clone(),
            all: own.cloned().collect(),
        }
    }

    /// Returns whether a closed route that `before` lacks begins at or below `seq`.
    pub(crate) fn reach_back(&self, before: &Self, seq: Seq) -> bool {
        let is_known = |new: &Route| {
            let mut known = before.all.iter();
            known.any(|old| (&old.pattern, old.from) == (&new.pattern, new.from))
        };
        let mut closed = self.all.iter().filter(|route| route.to.is_some());
        closed.any(|route| route.from <= seq && !is_known(route))
    }

    /// Returns an SQL condition for [`Routes::cover`], for messages from seq `from` on.
    pub(crate) fn condition(&self, from: Seq) -> Sql {
        let routes = self
            .all
            .iter()
            .filter(|route| route.overlaps(from, Seq::MAX));
        let terms = routes.map(|route| {
            let like = route.pattern.to_like();
            let tests = [
                (route.from > from).then(|| sql!("{SEQ} >= {seq}", SEQ, seq = route.from)),
                route.to.map(|seq| sql!("{SEQ} <= {seq}", SEQ, seq)),
                (!route.pattern.is_all()).then(|| sql!("m.topic like {like}", like)),
            ];
            Sql::join(tests.into_iter().flatten(), " and ", "true")
        });
        sql!("({any})", any = Sql::join(terms, " or ", "false"))
    }

    /// Returns an SQL condition for [`Routes::cover`], for any message that gets this seq.
    pub(crate) fn condition_at(&self, seq: Seq) -> Sql {
        let routes = self.all.iter().filter(|route| route.overlaps(seq, seq));
        let terms = routes.map(|route| sql!("m.topic like {like}", like = route.pattern.to_like()));
        sql!("({any})", any = Sql::join(terms, " or ", "false"))
    }
}

/// Locks the head until the transaction ends, and marks the routes as changed. Returns the last
/// seq.
pub(crate) async fn begin_change(db: &mut Db) -> Result<Seq, StoreError> {
    db.one(sql!(
        "update outbox_head set routes_version = {version} where one = 1; \
         select last_seq from outbox_head",
        version = uuid::Uuid::now_v7()
    ))
    .await
}
