//! Recognizes erased messages, whose emptied rows stay in the message table.

use std::collections::HashSet;

use outbox_core::{Seq, StoreError};

use super::runs;
use crate::connect::pool::Db;
use crate::limits::LIST_MAX;
use crate::sql::{Sql, sql};

/// The condition that the message `m` is erased.
pub(crate) const IS_ERASED: Sql =
    Sql::fixed("(m.content_type = 'application/x-outbox-erased' and m.expires_at = '1970-01-01')");

/// Returns those of `seqs` whose messages are erased.
pub(crate) async fn erased_among(db: &mut Db, seqs: &[Seq]) -> Result<HashSet<Seq>, StoreError> {
    let mut erased = HashSet::new();
    for part in seqs.chunks(LIST_MAX) {
        let query = sql!(
            "select j.seq from {messages} where {IS_ERASED}",
            messages = runs::among(part),
            IS_ERASED
        );
        erased.extend(db.all::<Seq>(query).await?);
    }
    Ok(erased)
}
