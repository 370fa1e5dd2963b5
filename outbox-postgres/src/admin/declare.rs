//! Destinations and their routes.

use chrono::{DateTime, Utc};
use outbox_core::fleet::Amendment;
use outbox_core::store_rules::{Declaration, check_destination};
use outbox_core::{Destination, Seq, Start, StoreError, TopicPattern};
use outbox_migrations::in_schema;
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, PgConnection, Row};

use super::messages;
use crate::error::{OrStoreError, corrupt};
use crate::schema::admin_db::AdminDb;
use crate::schema::recovery::{self, Search};
use crate::sql::{
    ADMIN_DECLARE_LOCK, ADMIN_DECLARED, ADMIN_DECLARED_NOW, ADMIN_DESTINATION,
    ADMIN_DESTINATION_INSERT, ADMIN_DESTINATION_UPDATE, ADMIN_FORMER, ADMIN_LAST_SEQ,
    ADMIN_LEFT_PROGRESS, ADMIN_PROGRESS_INSERT, ADMIN_ROUTE_CLOSE, ADMIN_ROUTE_OPEN,
    ADMIN_ROUTES_CHANGED, ADMIN_UNROUTED_COVERED, FLEET_CATCH_UP,
};

const CONTEXT: &str = "declare destinations";

/// The history name in a progress row that no relay has written yet.
const NO_HISTORY: &str = "";

/// The first seq from `$1` to `$2` that is not known to be older than `$3`, or else the next one. A
/// missing seq ends the search, because an open transaction may hold it.
const FIRST_NOT_BEFORE: &str = "
select coalesce((
    select g.seq from (select generate_series($1::int8, $2::int8)) g (seq)
     where (select m.created_at < $3 from {schema}.message m where m.seq = g.seq) is not true
     limit 1), $2 + 1)";

/// Creates or updates these destinations in one transaction.
pub(crate) async fn declare(
    db: &AdminDb<'_>,
    destinations: &[Destination],
) -> Result<(), StoreError> {
    for destination in destinations {
        check_destination(destination)?;
    }
    if is_declared(db, destinations).await? {
        // A starting relay must not wait for the removal or renaming of another destination.
        return Ok(());
    }
    let wanted: Vec<_> = destinations.iter().map(|one| (one, None)).collect();
    write(db, &wanted).await.map(drop)
}

/// Implements [`Fleet::amend`](outbox_core::fleet::Fleet::amend).
pub(super) async fn amend(
    db: &AdminDb<'_>,
    amendments: &[Amendment],
) -> Result<Option<u64>, StoreError> {
    for amendment in amendments {
        check_destination(&amendment.destination)?;
    }
    let wanted = amendments.iter().map(|one| (&one.destination, Some(one)));
    write(db, &wanted.collect::<Vec<_>>()).await
}

/// A destination, and its amendment if a relay's settings come with it.
type Wanted<'a> = (&'a Destination, Option<&'a Amendment>);

/// Returns the number of skipped messages that it queued, or `None` if an amendment is outdated.
async fn write(db: &AdminDb<'_>, wanted: &[Wanted<'_>]) -> Result<Option<u64>, StoreError> {
    let mut tx = db.begin().await?;
    db.query(ADMIN_DECLARE_LOCK)
        .execute(&mut *tx)
        .await
        .or_store(CONTEXT)?;
    // Read under the lock, because the routes of two declarations must not overlap.
    let last_seq = last_seq(db, &mut tx).await?;
    let (mut closed, mut queued) = (false, 0);
    for &(destination, amendment) in wanted {
        let known = db.query(ADMIN_DESTINATION).bind(&destination.name);
        let known = known.fetch_optional(&mut *tx).await.or_store(CONTEXT)?;
        let stored = known.as_ref().map(|row| row.try_get(3)).transpose();
        let stored = stored.or_store(CONTEXT)?;
        if amendment.is_some_and(|amendment| !amendment.applies_to(stored)) {
            return tx.rollback().await.or_store(CONTEXT).map(|()| None);
        }
        match &known {
            None => create(db, &mut tx, (destination, amendment), last_seq).await?,
            Some(known) => {
                closed |= change(db, &mut tx, (destination, amendment), known, last_seq).await?;
            }
        }
        for (pattern, from) in amendment.iter().flat_map(|one| &one.catch_up) {
            let query = db.query(FLEET_CATCH_UP).bind(&destination.name);
            let row = query.bind(pattern.as_str()).bind(from).fetch_one(&mut *tx);
            let count = row.await.and_then(|row| row.try_get::<i64, _>(0));
            queued += count.or_store(CONTEXT)?.unsigned_abs();
        }
    }
    if closed {
        db.query(ADMIN_ROUTES_CHANGED)
            .execute(&mut *tx)
            .await
            .or_store(CONTEXT)?;
    }
    tx.commit().await.or_store(CONTEXT).map(|()| Some(queued))
}

/// Returns whether the store already has these declarations, and none is being removed or renamed.
async fn is_declared(db: &AdminDb<'_>, destinations: &[Destination]) -> Result<bool, StoreError> {
    let mut tx = db.begin().await?;
    let names: Vec<&str> = destinations.iter().map(|d| d.name.as_str()).collect();
    let rows = db.query(ADMIN_DECLARED_NOW).bind(names);
    let stored = configs(rows.fetch_all(&mut *tx).await)?;
    Ok(destinations.iter().all(|wanted| {
        let known = stored.iter().find(|known| known.name == wanted.name);
        known.is_some_and(|known| wanted.changes(known).is_empty())
    }))
}

/// The destinations as they were declared last.
pub(crate) async fn declared(db: &AdminDb<'_>) -> Result<Vec<Destination>, StoreError> {
    let mut tx = db.begin().await?;
    configs(db.query(ADMIN_DECLARED).fetch_all(&mut *tx).await)
}

fn configs(rows: sqlx::Result<Vec<PgRow>>) -> Result<Vec<Destination>, StoreError> {
    let context = "read the destinations";
    let rows = rows.or_store(context)?;
    let config = |row: &PgRow| Ok(row.try_get::<Json<_>, _>(0).or_store(context)?.0);
    rows.iter().map(config).collect()
}

/// Returns the last allocated seq, including those of open transactions.
pub(super) async fn last_seq(db: &AdminDb<'_>, tx: &mut PgConnection) -> Result<Seq, StoreError> {
    let context = "read the sequence";
    let row = db
        .query(ADMIN_LAST_SEQ)
        .fetch_one(tx)
        .await
        .or_store(context)?;
    row.try_get(0).or_store(context)
}

/// Returns whether a route of a known destination was closed.
async fn change(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    (destination, amendment): Wanted<'_>,
    known: &PgRow,
    last_seq: Seq,
) -> Result<bool, StoreError> {
    let Json(stored): Json<Destination> = known.try_get(0).or_store(CONTEXT)?;
    let paused = known.try_get(1).or_store(CONTEXT)?;
    let routed: Vec<String> = known.try_get(2).or_store(CONTEXT)?;
    let plan = Declaration::update(destination, &stored, paused, &routed);
    let Some(plan) = plan.or_else(|| amendment.map(|_| Declaration::keep(&stored, paused))) else {
        return Ok(false);
    };
    for pattern in &plan.close {
        db.query(ADMIN_ROUTE_CLOSE)
            .bind(&destination.name)
            .bind(pattern)
            .execute(&mut *tx)
            .await
            .or_store(CONTEXT)?;
    }
    for pattern in &plan.open {
        open(db, tx, destination, pattern, last_seq + 1).await?;
    }
    let progress = db.query(ADMIN_LEFT_PROGRESS).bind(&destination.name);
    let progress = progress.fetch_optional(&mut *tx).await.or_store(CONTEXT)?;
    let cursor = progress
        .map_or(Ok(0), |row| row.try_get(1))
        .or_store(CONTEXT)?;
    let config = plan.json(
        Some(known.try_get(3).or_store(CONTEXT)?),
        amendment,
        (cursor, last_seq),
    );
    db.query(ADMIN_DESTINATION_UPDATE)
        .bind(&destination.name)
        .bind(Json(
            config.map_err(|error| corrupt(CONTEXT, error.to_string()))?,
        ))
        .bind(plan.paused)
        .execute(tx)
        .await
        .or_store(CONTEXT)?;
    Ok(!plan.close.is_empty())
}

async fn create(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    (destination, amendment): Wanted<'_>,
    last_seq: Seq,
) -> Result<(), StoreError> {
    let renamed_to = renamed_to(db, tx, &destination.name).await?;
    let plan = Declaration::create(destination, renamed_to.as_deref())?;
    let left = db.query(ADMIN_LEFT_PROGRESS).bind(&destination.name);
    let left = left.fetch_optional(&mut *tx).await.or_store(CONTEXT)?;
    let cursor = match (&left, &destination.start) {
        (Some(left), _) => left.try_get(0).or_store(CONTEXT)?,
        (None, Start::Beginning) => 0,
        (None, Start::End) => last_seq,
        (None, Start::At(time)) => first_since(db, tx, *time, last_seq).await? - 1,
    };
    let config = plan.json(None, amendment, (cursor, last_seq));
    db.query(ADMIN_DESTINATION_INSERT)
        .bind(&destination.name)
        .bind(Json(
            config.map_err(|error| corrupt(CONTEXT, error.to_string()))?,
        ))
        .bind(plan.paused)
        .execute(&mut *tx)
        .await
        .or_store(CONTEXT)?;
    if left.is_none() {
        db.query(ADMIN_PROGRESS_INSERT)
            .bind(&destination.name)
            .bind(NO_HISTORY)
            .bind(cursor)
            .execute(&mut *tx)
            .await
            .or_store(CONTEXT)?;
    } else {
        // No relay has checked the sequence against this cursor while the destination was gone.
        let recovered = recovery::recover(tx, db.statements, Search::Sample).await;
        recovered.map_err(recovery::failed)?;
    }
    for pattern in &plan.open {
        open(db, tx, destination, pattern, cursor + 1).await?;
    }
    db.query(ADMIN_UNROUTED_COVERED)
        .bind(&destination.name)
        .bind(cursor)
        .execute(tx)
        .await
        .or_store(CONTEXT)?;
    Ok(())
}

/// Returns the seq at which a destination starts that must get every message from `time` on.
async fn first_since(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    time: DateTime<Utc>,
    last_seq: Seq,
) -> Result<Seq, StoreError> {
    let from = messages::seq_at(db, tx, messages::search_from(time)).await?;
    let query = sqlx::query_scalar(AssertSqlSafe(in_schema(FIRST_NOT_BEFORE, db.schema)));
    let query = query.persistent(false).bind(from).bind(last_seq);
    let first = query.bind(messages::clamped(time)).fetch_one(tx).await;
    first.or_store(CONTEXT)
}

/// Returns the destination that was formerly called `name`.
pub(super) async fn renamed_to(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    name: &str,
) -> Result<Option<String>, StoreError> {
    // PostgreSQL rejects a NUL in text, and no stored name has one.
    if name.contains('\0') {
        return Ok(None);
    }
    let row = db.query(ADMIN_FORMER).bind(name).fetch_optional(tx).await;
    let row = row.or_store(CONTEXT)?;
    row.map(|row| row.try_get(0)).transpose().or_store(CONTEXT)
}

async fn open(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    destination: &Destination,
    pattern: &TopicPattern,
    from: Seq,
) -> Result<(), StoreError> {
    db.query(ADMIN_ROUTE_OPEN)
        .bind(&destination.name)
        .bind(pattern.as_str())
        .bind(from)
        .execute(tx)
        .await
        .or_store(CONTEXT)?;
    Ok(())
}
