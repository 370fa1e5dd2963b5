//! The table `visitor`, in which each relay records its last visit.

use std::time::Duration;

use outbox_core::fleet::Roster;
use outbox_core::{StoreError, Visitor};
use outbox_migrations::{quote_identifier, quote_literal};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Executor, PgConnection, Row};

use super::DOING;
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::{self, VISITORS};

/// Records a visit, commits it, and returns the valid records and whether its row is new. This is
/// one message, so that a client that hangs cannot keep its row locked. The relays of those records
/// are added to `roster`.
pub(super) async fn commit(
    connection: &mut PgConnection,
    schema: &str,
    instance: &str,
    valid_for: Duration,
    roster: &mut Roster,
) -> Result<(Vec<Visitor>, bool), StoreError> {
    let sql = format!(
        "insert into {}.visitor (instance, visited_at, valid_seconds) \
         values ({}, clock_timestamp(), '{}') on conflict (instance) do update \
         set visited_at = excluded.visited_at, valid_seconds = excluded.valid_seconds \
         returning xmax = 0; {}; commit",
        quote_identifier(schema),
        quote_literal(instance),
        valid_for.as_secs_f64(),
        sql::text(VISITORS, schema).as_str(),
    );
    let rows = connection.fetch_all(AssertSqlSafe(sql)).await;
    let read = |rows: Vec<PgRow>| {
        let (own, all) = rows.split_first().ok_or(sqlx::Error::RowNotFound)?;
        let visitors = valid(all)?;
        for row in all {
            let name: String = row.try_get(0)?;
            if visitors.iter().any(|visitor| visitor.instance == name) {
                roster.add(name, row.try_get(4)?, None);
            }
        }
        Ok((visitors, own.try_get(0)?))
    };
    rows.and_then(read).or_store(DOING)
}

/// Returns the valid records. A standby cannot read an unlogged table, and returns none.
pub(crate) async fn visitors(db: &AdminDb<'_>) -> Result<Vec<Visitor>, StoreError> {
    let mut tx = db.begin().await?;
    let read = async {
        let is_standby = tx.fetch_one("select pg_is_in_recovery()").await?;
        let rows = match is_standby.try_get(0)? {
            true => Vec::new(),
            false => db.query(VISITORS).fetch_all(&mut *tx).await?,
        };
        tx.commit().await?;
        valid(&rows)
    };
    read.await.or_store("read the relays' visits")
}

/// Returns the records of `rows` that have not expired, sorted by name.
fn valid(rows: &[PgRow]) -> sqlx::Result<Vec<Visitor>> {
    let mut visitors = Vec::new();
    for row in rows {
        let (now, visited_at): (f64, f64) = (row.try_get(1)?, row.try_get(2)?);
        let (age, valid_for) = (seconds(now - visited_at), seconds(row.try_get(3)?));
        if age < valid_for {
            visitors.push(Visitor::new(row.try_get(0)?, age, valid_for));
        }
    }
    visitors.sort_by(|a, b| a.instance.cmp(&b.instance));
    Ok(visitors)
}

fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX)
}
