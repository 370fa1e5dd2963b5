//! Repairs the head after tables were emptied or reset by hand, as test suites do.
//!
//! No message gets a seq at or below a cursor: `outbox_sequence` rejects that, and the rows wait
//! until the sequence is raised here.

use outbox_core::{Seq, StoreError};

use crate::head::Head;
use crate::pool::Db;
use crate::sql::sql;

/// Returns the highest seq that a cursor, a run or a delivery record refers to.
pub(crate) async fn highest_used(db: &mut Db) -> Result<Seq, StoreError> {
    db.one(sql!(
        "select greatest(coalesce((select max(cursor_seq) from outbox_progress), 0), \
             coalesce((select last_seq from outbox_run \
                        order by seq_block desc, first_seq desc limit 1), 0), \
             coalesce((select max(seq) from outbox_delivery), 0))"
    ))
    .await
}

/// Repairs the head if it needs it. `opening` is a destination that keeps its lease.
pub(crate) async fn ensure(db: &mut Db, opening: Option<&str>) -> Result<(), StoreError> {
    // In this order, because the sequence only grows.
    let used = highest_used(db).await?;
    let head = Head::read(db).await?;
    if used > head.last_seq {
        tracing::warn!(
            "the message sequence was reset to {}; raising it to {used}",
            head.last_seq
        );
    }
    if head.emptied || used > head.last_seq {
        recover(db, &head, opening).await?;
    }
    Ok(())
}

pub(crate) async fn recover(
    db: &mut Db,
    head: &Head,
    opening: Option<&str>,
) -> Result<(), StoreError> {
    let call = sql!(
        "start transaction; call outbox_recover({version}, {emptied}, {opening}); commit",
        version = head.version,
        emptied = head.emptied,
        opening
    );
    db.run(call).await.map(drop)
}
