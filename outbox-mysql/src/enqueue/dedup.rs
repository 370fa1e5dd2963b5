//! Enqueue once: a row of `outbox_dedup` holds a key until its window ends.

use std::time::Instant;

use async_trait::async_trait;
use outbox_core::{Dedup, DedupAdmin, DedupHolder, Message, StoreError};
use sqlx::{Executor, MySqlConnection};
use uuid::Uuid;

use super::payload_limit::payload_max;
use super::timers::{returned_id, seconds};
use super::{Outbox, check_transaction, headers};
use crate::admin::timers::note;
use crate::connect::pool::Db;
use crate::error::failed;
use crate::sql::{Sql, sql, time_text};
use crate::store::MySqlStore;

/// Keys that one transaction prunes. A writer that reuses one of them waits for it.
const PRUNE_KEYS: u64 = 500;

impl Outbox {
    /// Enqueues a message unless its topic has this key within a window. Returns the id of the
    /// message that holds the key: the given message's, or an earlier one's.
    ///
    /// It waits for any open transaction that has used the key. A rollback frees the key.
    ///
    /// # Errors
    /// As [`Outbox::enqueue`].
    pub async fn enqueue_once(
        &self,
        tx: &mut MySqlConnection,
        message: Message,
        dedup: &Dedup,
    ) -> Result<Uuid, StoreError> {
        dedup.validate()?;
        message.validate_within(payload_max(tx, message.payload.len()).await?)?;
        let message = self.trace_context.add_to(message)?;
        check_transaction(tx).await?;
        let call = sqlx::query("call outbox_enqueue_once(?, ?, ?, ?, ?, ?, ?, ?, ?, ?)")
            .bind(dedup.key.as_bytes())
            .bind(seconds(dedup.window))
            .bind(message.topic.as_bytes())
            .bind(&message.payload[..])
            .bind(message.content_type.as_bytes())
            .bind(message.key.as_deref().map(str::as_bytes))
            .bind(headers(&message).map(String::into_bytes))
            .bind(message.deliver_after.map(time_text))
            .bind(message.expires_at.map(time_text))
            .bind(&message.id.as_bytes()[..]);
        let rows = tx.fetch_all(call).await;
        returned_id(&rows.map_err(|error| failed("enqueue", error))?)
    }
}

/// Deletes keys whose window has ended, and returns whether the deadline left some.
pub(crate) async fn prune(db: &mut Db, deadline: Instant) -> Result<bool, StoreError> {
    let call = sql!("call outbox_prune_dedup({PRUNE_KEYS})", PRUNE_KEYS);
    // Writers may hold some keys of a full batch.
    while db.one::<u64>(call.clone()).await? > PRUNE_KEYS / 2 {
        if Instant::now() >= deadline {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the table and condition that select a key while it is held.
fn held(topic: &str, key: &str) -> Sql {
    sql!(
        "outbox_dedup where hash = unhex(sha2({text}, 256)) and window_end > utc_timestamp(6)",
        text = format!("{topic} {key}")
    )
}

#[async_trait]
#[outbox_macros::outline]
impl DedupAdmin for MySqlStore {
    async fn holder(&self, topic: &str, key: &str) -> Result<Option<DedupHolder>, StoreError> {
        let mut db = self.db("read the dedup key").await?;
        let select = sql!("select id, window_end from {held}", held = held(topic, key));
        let found = db.optional(select).await?;
        Ok(found.map(|(id, until)| DedupHolder::new(id, until)))
    }

    async fn release_key(&self, topic: &str, key: &str) -> Result<bool, StoreError> {
        let mut db = self.db("release the dedup key").await?;
        db.begin().await?;
        let delete = sql!("delete from {held}", held = held(topic, key));
        if db.run(delete).await? == 0 {
            return Ok(false);
        }
        db.run(note(self, "release_dedup", topic)).await?;
        db.commit().await.map(|()| true)
    }
}
