//! Imports messages from a file, and records the position in that file.

use outbox_core::{Message, StoreError, store_rules};
use sqlx::{PgConnection, Row};

use crate::connect::charset::storable;
use crate::enqueue::Outbox;
use crate::error::{OrStoreError, corrupt};
use crate::schema::admin_db::AdminDb;
use crate::sql::{ADMIN_IMPORT_MOVE, ADMIN_IMPORT_POSITION};

/// Longest name of a source: an absolute path.
const SOURCE_BYTES_MAX: usize = 4_096;

/// Enqueues `messages` and moves the position of `source`, in one transaction.
pub(crate) async fn import(
    db: &AdminDb<'_>,
    source: &str,
    from: u64,
    to: u64,
    messages: &[Message],
) -> Result<(), StoreError> {
    let context = "import messages";
    if source.len() > SOURCE_BYTES_MAX {
        return Err(StoreError::Refused {
            problem: format!(
                "the source name is {} bytes long, the limit is {SOURCE_BYTES_MAX}",
                source.len()
            ),
            cure: "choose a shorter name".to_owned(),
        });
    }
    let (old, new) = (
        store_rules::import_position(from)?,
        store_rules::import_position(to)?,
    );
    let mut tx = db.begin().await?;
    let stored = storable(&mut tx, source).await.or_store(context)?;
    let moved = db
        .query(ADMIN_IMPORT_MOVE)
        .bind(stored)
        .bind(old)
        .bind(new)
        .execute(&mut *tx)
        .await
        .or_store(context)?;
    if moved.rows_affected() == 0 {
        let found = read(db, &mut tx, source).await?;
        return Err(store_rules::import_conflict(source, from, found));
    }
    let outbox = Outbox::with_schema(db.schema).pooled();
    outbox
        .enqueue_all(&mut tx, messages.iter().cloned())
        .await?;
    tx.commit().await.or_store(context)
}

/// The position of `source`: 0 when it was never imported.
pub(crate) async fn import_position(db: &AdminDb<'_>, source: &str) -> Result<u64, StoreError> {
    let mut tx = db.begin().await?;
    let position = read(db, &mut tx, source).await?;
    tx.commit().await.or_store("read an import's position")?;
    Ok(position)
}

async fn read(db: &AdminDb<'_>, tx: &mut PgConnection, source: &str) -> Result<u64, StoreError> {
    let context = "read an import's position";
    let source = storable(tx, source).await.or_store(context)?;
    let query = db.query(ADMIN_IMPORT_POSITION).bind(source);
    let row = query.fetch_one(tx).await.or_store(context)?;
    let position: i64 = row.try_get(0).or_store(context)?;
    u64::try_from(position).map_err(|_| corrupt(context, format!("invalid position {position}")))
}
