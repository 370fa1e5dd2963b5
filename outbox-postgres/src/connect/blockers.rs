//! Finds the sessions whose locks block the users of a schema. Any login can see them.

use outbox_core::Blocker;
use sqlx::PgConnection;

/// `pg_blocking_pids` returns this for a prepared transaction.
const PREPARED: i32 = 0;

pub(crate) async fn read(tx: &mut PgConnection, schema: &str) -> sqlx::Result<Vec<Blocker>> {
    let query = sqlx::query_as(include_str!("blockers.sql")).persistent(false);
    let rows = query.bind(schema).fetch_all(tx).await?;
    Ok(rows.into_iter().map(blocker).collect())
}

fn blocker(row: (i32, String, Option<String>, f64, bool)) -> Blocker {
    let (mut found, pid) = (Blocker::default(), row.0);
    (
        _,
        found.details,
        found.table,
        found.waited_seconds,
        found.blocks_reads,
    ) = row;
    (found.session, found.hint) = match pid {
        PREPARED => (
            "a prepared transaction".to_owned(),
            "find it in pg_prepared_xacts, and commit it or roll it back".to_owned(),
        ),
        _ => (
            format!("session {pid}"),
            format!("let that session finish, or end it with `select pg_terminate_backend({pid})`"),
        ),
    };
    found
}
