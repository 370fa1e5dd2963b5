//! Shows, releases and prunes the keys of enqueue once.

use std::time::Instant;

use async_trait::async_trait;
use outbox_core::{DedupAdmin, DedupHolder, StoreError};

use super::timers::note;
use crate::connect::pool::Db;
use crate::enqueue::dedup::PRUNE_KEYS;
use crate::handle::MySqlStore;
use crate::sql::{Sql, sql};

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
