//! The reads from which [`outbox_core::census`] counts the waiting messages.

use async_trait::async_trait;
use outbox_core::census::{self, Census, Depth, Outline, Part, Probe, Span};
use outbox_core::{Seq, StoreError, Tally};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};

use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::{
    CENSUS_AGES, CENSUS_DUE, CENSUS_FOLLOWERS, CENSUS_KEYS, CENSUS_OUTLINE, CENSUS_RECORDS,
    CENSUS_RESENT, CENSUS_UNREAD,
};

const CONTEXT: &str = "count waiting messages";

/// Returns the tally of each destination, by name.
pub(super) async fn tallies(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    depth: Depth,
) -> Result<Vec<Tally>, StoreError> {
    let rows = db.query(CENSUS_OUTLINE).fetch_all(&mut *tx).await;
    let outlines: Result<Vec<_>, _> = rows.or_store(CONTEXT)?.iter().map(outline).collect();
    census::tallies(&mut Prober { db, tx }, &outlines.or_store(CONTEXT)?, depth).await
}

fn outline(row: &PgRow) -> Result<Outline, sqlx::Error> {
    let seq = |at| row.try_get::<Option<Seq>, _>(at);
    let cursor = seq(2)?.unwrap_or(0);
    let gaps = seq(4)?.zip(seq(5)?);
    let gaps = gaps.map(|(from, to)| (from, to.min(cursor)));
    let ahead = (cursor.saturating_add(1), row.try_get(3)?);
    Ok(Outline {
        destination: row.try_get(0)?,
        owner: row.try_get(1)?,
        unread: gaps.into_iter().chain([ahead]).collect(),
        unsequenced: Probe::default(),
        followers: seq(6)?.map(|from| (from, cursor)),
        markers: row.try_get::<i64, _>(7)?.unsigned_abs(),
        has_records: row.try_get(8)?,
        resent: row.try_get::<i64, _>(9)?.unsigned_abs(),
    })
}

struct Prober<'a> {
    db: &'a AdminDb<'a>,
    tx: &'a mut PgConnection,
}

#[async_trait]
impl Census for Prober<'_> {
    async fn probe(
        &mut self,
        part: Part,
        spans: &[Span<'_>],
        rows: i64,
    ) -> Result<Vec<Probe>, StoreError> {
        let query = self.db.query(match part {
            Part::Unread => CENSUS_UNREAD,
            Part::Followers => CENSUS_FOLLOWERS,
            Part::Records | Part::Scheduled => CENSUS_RECORDS,
            Part::Due => CENSUS_DUE,
            Part::Ages => CENSUS_AGES,
            Part::Keys => CENSUS_KEYS,
            Part::Resent => CENSUS_RESENT,
        });
        let names = |span: &Span<'_>| (span.destination.to_owned(), span.state.to_owned());
        let (names, states): (Vec<_>, Vec<_>) = spans.iter().map(names).unzip();
        let (from, to): (Vec<_>, Vec<_>) = spans.iter().map(|span| (span.from, span.to)).unzip();
        let query = query.bind(names).bind(states).bind(from).bind(to);
        let rows = query.bind(rows).fetch_all(&mut *self.tx).await;
        let probes: Result<_, _> = rows.or_store(CONTEXT)?.iter().map(probe).collect();
        probes.or_store(CONTEXT)
    }
}

fn probe(row: &PgRow) -> Result<Probe, sqlx::Error> {
    let number = |at| Ok::<_, sqlx::Error>(row.try_get::<Option<i64>, _>(at)?.unwrap_or(0));
    Ok(Probe {
        rows: number(0)?,
        found: number(1)?,
        later: number(2)?,
        first: number(3)?,
        through: number(4)?,
        last: number(5)?,
        oldest_seconds: row.try_get(6)?,
    })
}
