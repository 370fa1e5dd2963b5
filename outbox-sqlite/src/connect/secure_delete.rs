//! Removes erased bytes from the file's free pages and from its write-ahead log.

use std::time::Duration;

use sqlx::{AssertSqlSafe, ConnectOptions, Connection, SqliteConnection};

use super::existing_options;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_sqlite::erase";

/// How long the checkpoint waits for readers. Writers wait as long.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sets whether the connection overwrites deleted content, and returns the previous setting.
pub(crate) async fn secure_delete(
    tx: &mut SqliteConnection,
    setting: &str,
) -> sqlx::Result<&'static str> {
    let read = sqlx::query_scalar("PRAGMA secure_delete").persistent(false);
    let before: i64 = read.fetch_one(&mut *tx).await?;
    let set = AssertSqlSafe(format!("PRAGMA secure_delete = {setting}"));
    sqlx::query(set).persistent(false).execute(tx).await?;
    Ok(match before {
        0 => "OFF",
        1 => "ON",
        _ => "FAST",
    })
}

/// A failure is only logged, because the erasure has committed.
pub(crate) async fn empty_wal(path: &std::path::Path) {
    let checkpoint = async {
        let options = existing_options(path).busy_timeout(CHECKPOINT_TIMEOUT);
        let mut connection = options.connect().await?;
        let query = sqlx::query_scalar("PRAGMA wal_checkpoint(TRUNCATE)");
        let is_busy: bool = query.fetch_one(&mut connection).await?;
        connection.close().await.map(|()| is_busy)
    };
    let problem = match checkpoint.await {
        Ok(false) => return,
        Ok(true) => "another connection is using it".to_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(
        target: LOGGER,
        "the write-ahead log of {} may still hold erased data: {problem}. Hint: run PRAGMA \
         wal_checkpoint(TRUNCATE)",
        path.display()
    );
}
