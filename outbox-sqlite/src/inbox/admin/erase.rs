//! Erasure of an inbox's dead letters.

use futures_util::TryStreamExt;
use outbox_core::{Erasure, InboxError, InboxSelection};
use sqlx::{Row, SqliteConnection};

use crate::connect::secure_delete::{empty_wal, secure_delete};
use crate::inbox::{SqliteInbox, failed};
use crate::schema::row::optional_id;

/// Deletes or counts the selected dead letters in an inbox, which may have its own file.
pub(crate) async fn in_inbox(
    inbox: &SqliteInbox,
    selection: &InboxSelection<'_>,
    dry_run: bool,
) -> Result<Erasure, InboxError> {
    const DELETE: &str =
        "DELETE FROM outbox_inbox_dead WHERE id IN (SELECT value FROM json_each(?))";
    let work = async {
        let (mut connection, mut found) = (inbox.pool().acquire().await?, Erasure::default());
        let letters = letters(&mut connection, selection, &mut found).await?;
        if dry_run || letters.is_empty() {
            return Ok(found);
        }
        let before = secure_delete(&mut connection, "ON").await?;
        let delete = sqlx::query(DELETE).bind(serde_json::json!(letters).to_string());
        let deleted = delete.execute(&mut *connection).await;
        secure_delete(&mut connection, before).await?;
        deleted?;
        empty_wal(inbox.pool().connect_options().get_filename()).await;
        Ok(found)
    };
    work.await.map_err(failed)
}

/// Returns the ids of the dead letters that `selection` takes, and counts them in `found`.
pub(crate) async fn letters(
    tx: &mut SqliteConnection,
    selection: &InboxSelection<'_>,
    found: &mut Erasure,
) -> sqlx::Result<Vec<i64>> {
    const LETTERS: &str = "SELECT id, message_id, topic, key, headers, length(payload) = 0 \
         FROM outbox_inbox_dead";
    let (mut rows, mut letters) = (sqlx::query(LETTERS).fetch(tx), Vec::new());
    while let Some(row) = rows.try_next().await? {
        let (id, topic, key) = (
            optional_id(row.try_get(1)?),
            row.try_get(2)?,
            row.try_get(3)?,
        );
        let headers = row.try_get::<&str, _>(4)?.as_bytes();
        if selection.takes_letter(found, id, topic, key, headers, row.try_get(5)?) {
            letters.push(row.try_get(0)?);
        }
    }
    Ok(letters)
}
