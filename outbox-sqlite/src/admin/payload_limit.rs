//! Shows and changes the store's payload limit.

use outbox_core::StoreError;
use outbox_core::limits::{PAYLOAD_BYTES_MAX, check_payload_limit};
use sqlx::SqliteConnection;

use super::audit::AuditedTransaction;
use crate::enqueue::payload_limit::limit;
use crate::error::failed;
use crate::handle::SqliteStore;
use crate::schema::audit::note;
use crate::schema::row::now;

const SET: &str = "set the payload limit";

pub(crate) async fn read(store: &SqliteStore) -> Result<usize, StoreError> {
    limit(&mut *store.read().await?).await
}

pub(crate) async fn set(store: &SqliteStore, bytes: usize) -> Result<(), StoreError> {
    const WRITE: &str = "REPLACE INTO outbox_payload_limit VALUES (1, ?)";
    check_payload_limit(bytes)?;
    let mut tx = AuditedTransaction::begin(store).await?;
    if bytes > PAYLOAD_BYTES_MAX {
        exclude_older_relays(&mut tx).await?;
    }
    let written = sqlx::query(WRITE)
        .bind(bytes as u32)
        .execute(&mut *tx)
        .await;
    written.map_err(|e| failed(SET, e))?;
    note(&mut tx, "payload_limit", &format!("{bytes} bytes"), 0).await?;
    tx.commit().await
}

/// Relays before 1.0 do not bound their memory with large payloads. Fails while one runs, and
/// records migration 12 as breaking, which keeps them from starting. That record stays when the
/// limit is lowered, because large messages may still be stored.
async fn exclude_older_relays(tx: &mut SqliteConnection) -> Result<(), StoreError> {
    const OLDER: &str = r#"SELECT min(instance) FROM outbox_relay
         WHERE beat_at > ? - 60000000 AND NOT instr(report, '"large_payloads":true')"#;
    const BREAK: &str = "INSERT OR IGNORE INTO outbox_migrations \
         SELECT * FROM outbox_additive_migrations WHERE version = 12";
    let older = sqlx::query_scalar::<_, Option<String>>(OLDER).bind(now());
    let older = older.fetch_one(&mut *tx).await;
    if let Some(relay) = older.map_err(|e| failed(SET, e))? {
        return Err(StoreError::Refused {
            problem: format!("relay {relay:?} is too old for payloads above 1 MiB"),
            cure: "upgrade it to 1.0 or later. A killed relay counts for one more minute"
                .to_owned(),
        });
    }
    let recorded = sqlx::query(BREAK).execute(tx).await;
    recorded.map(drop).map_err(|e| failed(SET, e))
}
