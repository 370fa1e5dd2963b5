//! Messages that an operator has edited.

use outbox_core::{Edit, Edited, Seq, StoreError};

use super::audit::AuditedTransaction;
use super::{request, selection};
use crate::connect::pool::Db;
use crate::enqueue::payload_limit::stored_max;
use crate::error::corrupt;
use crate::handle::MySqlStore;
use crate::sql::row::get;
use crate::sql::sql;

/// Stores the edits of messages that are dead or retrying, and requests those. Returns how many.
pub(crate) async fn edit(
    store: &MySqlStore,
    name: &str,
    edits: &[Edit],
) -> Result<u64, StoreError> {
    let mut tx = AuditedTransaction::begin(store, "edit messages").await?;
    request::check_name(&mut tx, name).await?;
    let seqs: Vec<Seq> = edits.iter().map(|edit| edit.seq).collect();
    let editable = selection::editable(&mut tx, name, &seqs).await?;
    let mut edited = Vec::new();
    for edit in edits {
        edit.validate_within(stored_max(&mut tx, edit.payload.len()).await?)?;
        if editable.binary_search(&edit.seq).is_err() {
            continue;
        }
        tx.run(sql!(
            "replace into outbox_edited (destination, seq, edited_at, edited_by, headers, payload) \
             values ({name}, {seq}, utc_timestamp(6), substring_index(user(), '@', 1), {headers}, \
                     {payload})",
            name,
            seq = edit.seq,
            headers = serde_json::json!(edit.headers).to_string(),
            payload = edit.payload[..]
        ))
        .await?;
        edited.push(edit.seq);
    }
    if !edited.is_empty() {
        tx.note("edit", name, edited.len() as u64).await?;
        request::write_retry(&mut tx, name, &edited, None).await?;
    }
    tx.commit().await?;
    Ok(edited.len() as u64)
}

/// Returns what destinations are sent in place of a message.
pub(super) async fn edits(db: &mut Db, seq: Seq) -> Result<Vec<Edited>, StoreError> {
    let query = sql!(
        "select e.destination, e.edited_at, e.edited_by, e.payload, e.headers, \
                (select count(*) from outbox_request_message q \
                        join outbox_request o on o.id = q.request \
                  where q.seq = e.seq and o.destination = e.destination and o.action = 'resend') \
           from outbox_edited e where e.seq = {seq} order by e.destination",
        seq
    );
    db.map(query, |row| {
        let headers = serde_json::from_str(&get::<String>(row, 4)?);
        Ok(Edited {
            destination: get(row, 0)?,
            at: get(row, 1)?,
            by: get(row, 2)?,
            payload: get::<Vec<u8>>(row, 3)?.into(),
            headers: headers.map_err(|_| corrupt("edited headers"))?,
            waits: get(row, 5)?,
        })
    })
    .await
}
