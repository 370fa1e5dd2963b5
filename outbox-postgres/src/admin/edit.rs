//! Operators' edits of messages, which are sent in place of the originals.

use outbox_core::{Edit, Edited, Seq, StoreError};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{PgConnection, Row};

use super::request::{require_destination, submit_retry};
use crate::enqueue::payload_limit;
use crate::error::OrStoreError;
use crate::schema::admin_db::AdminDb;
use crate::sql::{ADMIN_EDIT, ADMIN_EDITS};

/// Stores `edits` of dead or retrying messages and requests their retry, in one transaction.
/// Returns the number of edited messages.
pub(crate) async fn edit(
    db: &AdminDb<'_>,
    destination: &str,
    edits: &[Edit],
) -> Result<u64, StoreError> {
    const CONTEXT: &str = "edit messages";
    let mut tx = db.begin().await?;
    require_destination(db, &mut tx, destination).await?;
    let mut edited: Vec<Seq> = Vec::new();
    for edit in edits {
        edit.validate_within(
            payload_limit::payload_max(&mut tx, db.schema, edit.payload.len()).await?,
        )?;
        let query = db.query(ADMIN_EDIT).bind(destination).bind(edit.seq);
        let query = query.bind(edit.payload.to_vec()).bind(Json(&edit.headers));
        let row = query.fetch_one(&mut *tx).await.or_store(CONTEXT)?;
        if row.try_get(0).or_store(CONTEXT)? {
            edited.push(edit.seq);
        }
    }
    if !edited.is_empty() {
        submit_retry(db, &mut tx, destination, &edited, None).await?;
    }
    tx.commit().await.or_store(CONTEXT)?;
    Ok(edited.len() as u64)
}

/// Returns the edits of these messages, each with its seq and at most `payload_max` bytes.
pub(super) async fn edits(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    seqs: &[Seq],
    payload_max: i32,
) -> Result<Vec<(Seq, Edited)>, StoreError> {
    const CONTEXT: &str = "read message edits";
    let query = db.query(ADMIN_EDITS).bind(seqs).bind(payload_max);
    let rows = query.fetch_all(tx).await.or_store(CONTEXT)?;
    let rows = rows.iter().map(|row| Ok((row.try_get(6)?, edited(row)?)));
    rows.collect::<sqlx::Result<_>>().or_store(CONTEXT)
}

fn edited(row: &PgRow) -> sqlx::Result<Edited> {
    Ok(Edited {
        destination: row.try_get(0)?,
        at: row.try_get(1)?,
        by: row.try_get(2)?,
        payload: row.try_get::<Vec<u8>, _>(3)?.into(),
        headers: row.try_get::<Json<_>, _>(4)?.0,
        waits: row.try_get(5)?,
    })
}
