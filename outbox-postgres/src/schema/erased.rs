//! Recognizes the rows that an erasure has emptied.

use std::collections::HashSet;

use outbox_core::{Seq, StoreError};
use outbox_migrations::in_schema;
use sqlx::{AssertSqlSafe, PgConnection};

use crate::error::OrStoreError;

const ERASED: &str = "select seq from (select seq, content_type, expires_at from {schema}.message \
     union all select seq, content_type, expires_at from {schema}.kept) m \
     where seq = any ($1) and content_type = 'application/x-outbox-erased' and expires_at = 'epoch'";

/// Returns those of `seqs` whose messages are erased.
pub(crate) async fn erased_among(
    connection: &mut PgConnection,
    schema: &str,
    seqs: &[Seq],
) -> Result<HashSet<Seq>, StoreError> {
    if seqs.is_empty() {
        return Ok(HashSet::new());
    }
    let query = sqlx::query_scalar(AssertSqlSafe(in_schema(ERASED, schema))).persistent(false);
    let erased: Result<Vec<Seq>, _> = query.bind(seqs).fetch_all(connection).await;
    Ok(HashSet::from_iter(erased.or_store("find erased messages")?))
}
