//! Detects the deletion of the rows that make a session park messages ([`HeldKeys`]).

use std::time::Instant;

use outbox_core::store_rules::HeldKeys;
use outbox_core::{BlockedKey, Seq, Settlement, StoreError};
use sqlx::{PgConnection, Row};

use super::session::PostgresSession;
use crate::error::OrStoreError;
use crate::sql::{HELD_BLOCKER_COUNT, HELD_BLOCKERS, HELD_MARKER_COUNT, Statement, Statements};

const CONTEXT: &str = "check the blocked keys";

/// Loads the records that block `keys`.
pub(crate) async fn load(
    connection: &mut PgConnection,
    statements: &Statements,
    destination: &str,
    keys: &[BlockedKey],
) -> Result<HeldKeys, StoreError> {
    if keys.is_empty() {
        return Ok(HeldKeys::default());
    }
    let query = statements.query(HELD_BLOCKERS).bind(destination);
    let rows = query.fetch_all(connection).await.or_store(CONTEXT)?;
    let blockers = rows.iter().map(|row| row.get::<Seq, _>(0));
    Ok(HeldKeys::new(keys, blockers))
}

/// Fails if a blocking record is gone. Most calls run no statement.
pub(crate) async fn check(session: &mut PostgresSession) -> Result<(), StoreError> {
    if !session.held.is_due(Instant::now()) {
        return Ok(());
    }
    let watch = session.enter().await?;
    let stored = watch.call(count(session, HELD_BLOCKER_COUNT)).await;
    let stored = session.connection.finish(stored).await?;
    session.held.check(stored, Instant::now())
}

/// Returns `settlement` with every marker of the session, if one is gone.
pub(crate) async fn restore(
    session: &mut PostgresSession,
    settlement: &Settlement,
) -> Result<Option<Settlement>, StoreError> {
    if !session.held.has_markers() {
        return Ok(None);
    }
    let stored = count(session, HELD_MARKER_COUNT).await?;
    Ok(session.held.restore(stored, settlement))
}

async fn count(session: &mut PostgresSession, statement: Statement) -> Result<u64, StoreError> {
    let query = session.store.query(statement);
    let query = query.bind(&session.lease.destination);
    let row = query.fetch_one(&mut *session.connection).await;
    Ok(row.or_store(CONTEXT)?.get::<i64, _>(0).unsigned_abs())
}
