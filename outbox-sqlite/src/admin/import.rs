//! Imports messages from a file, together with the position in that file.

use outbox_core::{Message, StoreError, store_rules};
use sqlx::SqliteConnection;

use crate::enqueue;
use crate::enqueue::payload_limit::payload_max;
use crate::error::failed;
use crate::handle::{SqliteStore, commit};
use crate::schema::row::get;

/// Enqueues `messages` and moves the position of `source`, in one transaction.
pub(crate) async fn import(
    store: &SqliteStore,
    source: &str,
    from: u64,
    to: u64,
    messages: &[Message],
) -> Result<(), StoreError> {
    let mut tx = store.write().await?;
    for message in messages {
        message.validate_within(payload_max(&mut tx, message.payload.len()).await?)?;
    }
    let found = import_position(&mut tx, source).await?;
    if found != from {
        return Err(store_rules::import_conflict(source, from, found));
    }
    enqueue::insert(&mut tx, messages).await?;
    move_import(&mut tx, source, to).await?;
    commit(tx).await
}

pub(crate) async fn import_position(
    tx: &mut SqliteConnection,
    source: &str,
) -> Result<u64, StoreError> {
    const POSITION: &str = "SELECT position FROM outbox_import WHERE source = ?";
    let row = sqlx::query(POSITION)
        .bind(source.to_owned())
        .fetch_optional(tx)
        .await;
    let row = row.map_err(|e| failed("read the import's position", e))?;
    row.map_or(Ok(0), |row| get(&row, 0))
}

async fn move_import(tx: &mut SqliteConnection, source: &str, to: u64) -> Result<(), StoreError> {
    const MOVE: &str = "INSERT INTO outbox_import (source, position) VALUES (?, ?) \
         ON CONFLICT (source) DO UPDATE SET position = excluded.position";
    let to = store_rules::import_position(to)?;
    let moved = sqlx::query(MOVE)
        .bind(source.to_owned())
        .bind(to)
        .execute(tx)
        .await;
    moved
        .map(drop)
        .map_err(|e| failed("move the import's position", e))
}
