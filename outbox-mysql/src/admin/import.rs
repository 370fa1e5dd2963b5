//! Imports messages from a file, together with the position in that file.

use outbox_core::{Message, StoreError, store_rules};

use crate::connect::pool::Db;
use crate::enqueue::batches;
use crate::enqueue::payload_limit::stored_max;
use crate::handle::MySqlStore;
use crate::sql::sql;

/// Enqueues `messages` and moves the position of `source`, in one transaction.
pub(crate) async fn import(
    store: &MySqlStore,
    source: &str,
    from: u64,
    to: u64,
    messages: &[Message],
) -> Result<(), StoreError> {
    let to = store_rules::import_position(to)?;
    let mut db = store.db("import messages").await?;
    for message in messages {
        message.validate_within(stored_max(&mut db, message.payload.len()).await?)?;
    }
    // The row is committed first: importers that wait for an insert that rolls back would deadlock.
    db.run(sql!(
        "insert ignore into outbox_import (source_hash, source, position) \
         values (unhex(sha2({source}, 256)), {source}, 0)",
        source
    ))
    .await?;
    db.begin().await?;
    let lock = sql!(
        "select position from outbox_import where source_hash = unhex(sha2({source}, 256)) for update",
        source
    );
    let found = db.one(lock).await?;
    if found != from {
        return Err(store_rules::import_conflict(source, from, found));
    }
    for batch in batches(messages) {
        db.run(sql!("call outbox_enqueue_many({batch})", batch))
            .await?;
    }
    db.run(sql!(
        "update outbox_import set position = {to} where source_hash = unhex(sha2({source}, 256))",
        to,
        source
    ))
    .await?;
    db.commit().await
}

pub(crate) async fn position(db: &mut Db, source: &str) -> Result<u64, StoreError> {
    let query = sql!(
        "select position from outbox_import where source_hash = unhex(sha2({source}, 256))",
        source
    );
    Ok(db.optional(query).await?.unwrap_or(0))
}
