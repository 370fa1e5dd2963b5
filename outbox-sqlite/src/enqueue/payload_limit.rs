//! The store's payload limit.

use outbox_core::StoreError;
use outbox_core::limits::{PAYLOAD_BYTES_MAX, check_payload_limit};
use sqlx::SqliteConnection;

use crate::admin::audit::{self, Deciding};
use crate::error::failed;
use crate::schema::row::now;
use crate::store::SqliteStore;

const READ: &str = "read the payload limit";
const SET: &str = "set the payload limit";

/// Returns the limit that applies to a payload of `bytes`. Only a large payload reads the store.
pub(crate) async fn payload_max(
    tx: &mut SqliteConnection,
    bytes: usize,
) -> Result<usize, StoreError> {
    // An older schema lacks the table.
    const EXISTS: &str =
        "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'outbox_payload_limit')";
    if bytes <= PAYLOAD_BYTES_MAX {
        return Ok(PAYLOAD_BYTES_MAX);
    }
    let exists = sqlx::query_scalar(EXISTS).fetch_one(&mut *tx).await;
    match exists.map_err(|e| failed(READ, e))? {
        true => limit(tx).await,
        false => Ok(PAYLOAD_BYTES_MAX),
    }
}

async fn limit(tx: &mut SqliteConnection) -> Result<usize, StoreError> {
    let bytes = sqlx::query_scalar::<_, u32>("SELECT bytes FROM outbox_payload_limit");
    let bytes = bytes
        .fetch_optional(tx)
        .await
        .map_err(|e| failed(READ, e))?;
    Ok(bytes.map_or(PAYLOAD_BYTES_MAX, |bytes| bytes as usize))
}

pub(crate) async fn read(store: &SqliteStore) -> Result<usize, StoreError> {
    limit(&mut *store.read().await?).await
}

pub(crate) async fn set(store: &SqliteStore, bytes: usize) -> Result<(), StoreError> {
    const WRITE: &str = "REPLACE INTO outbox_payload_limit VALUES (1, ?)";
    check_payload_limit(bytes)?;
    let mut tx = Deciding::begin(store).await?;
    if bytes > PAYLOAD_BYTES_MAX {
        exclude_older_relays(&mut tx).await?;
    }
    let written = sqlx::query(WRITE)
        .bind(bytes as u32)
        .execute(&mut *tx)
        .await;
    written.map_err(|e| failed(SET, e))?;
    audit::note(&mut tx, "payload_limit", &format!("{bytes} bytes"), 0).await?;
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
