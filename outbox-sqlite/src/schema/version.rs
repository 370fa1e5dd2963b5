//! Checks that this binary can use the schema.

use outbox_core::StoreError;
use outbox_migrations::{Compatibility, History, SQLITE_VERSION};
use sqlx::{AssertSqlSafe, SqliteConnection};

use crate::error::{MIGRATE, failed};

/// Records the migrations that a binary must contain to use the store.
pub(crate) const BREAKING: &str = "outbox_migrations";

/// Records the migrations that older binaries can ignore. The first such migration creates it.
pub(crate) const ADDITIVE: &str = "outbox_additive_migrations";

const READ_VERSION: &str = "read the schema's version";

/// Rejects a schema that is missing, older, corrupt, or newer by a breaking migration.
pub(crate) async fn check_version(tx: &mut SqliteConnection) -> Result<(), StoreError> {
    let found = usable_version(tx).await?;
    if found < SQLITE_VERSION {
        return Err(StoreError::Schema {
            problem: format!(
                "the schema is at version {found}, but this binary needs version {SQLITE_VERSION}"
            ),
            cure: MIGRATE.to_owned(),
        });
    }
    Ok(())
}

/// Returns the schema's version, or 0, if this binary can use the schema or upgrade it.
pub(crate) async fn usable_version(tx: &mut SqliteConnection) -> Result<i64, StoreError> {
    let mut history = History::default();
    history.breaking = versions(tx, BREAKING).await?;
    if exists(tx, ADDITIVE).await? {
        history.additive = versions(tx, ADDITIVE).await?;
    }
    let found = history.version();
    match history.compatibility(SQLITE_VERSION) {
        Compatibility::Newer => Err(newer(found)),
        Compatibility::Missing(version) => Err(StoreError::Schema {
            problem: format!(
                "migration {version} is missing from the migration history (the file is at version \
                 {found}, this binary at {SQLITE_VERSION})"
            ),
            cure: "restore the file from a backup".to_owned(),
        }),
        _ => Ok(found),
    }
}

async fn versions(tx: &mut SqliteConnection, table: &str) -> Result<Vec<i64>, StoreError> {
    let query = sqlx::query_scalar(AssertSqlSafe(format!("SELECT version FROM {table}")));
    let versions = query.fetch_all(tx).await;
    versions.map_err(|e| failed(READ_VERSION, e))
}

pub(crate) async fn exists(tx: &mut SqliteConnection, table: &str) -> Result<bool, StoreError> {
    let query = sqlx::query("SELECT 1 FROM sqlite_schema WHERE name = ?").bind(table);
    let row = query.fetch_optional(tx).await;
    Ok(row.map_err(|e| failed(READ_VERSION, e))?.is_some())
}

fn newer(found: i64) -> StoreError {
    StoreError::Schema {
        problem: format!(
            "the schema is at version {found}, but this binary supports only up to version \
             {SQLITE_VERSION}"
        ),
        cure: "upgrade to a newer outbox release".to_owned(),
    }
}
