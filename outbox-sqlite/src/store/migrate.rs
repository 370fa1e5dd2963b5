//! Creates or upgrades the schema, in one transaction.

use outbox_core::StoreError;
use outbox_migrations::{Compatibility, History, SQLITE_VERSION, Script, sqlite};
use sqlx::{AssertSqlSafe, SqliteConnection};
use uuid::Uuid;

use super::{SqliteStore, commit};
use crate::error::{MIGRATE, RESTORE, failed, is_corrupt};
use crate::schema::identity;
use crate::schema::row::now;

/// Records the migrations that a binary must contain to use the store.
const BREAKING: &str = "outbox_migrations";

/// Records the migrations that older binaries can ignore. The first such migration creates it.
const ADDITIVE: &str = "outbox_additive_migrations";

const READ_VERSION: &str = "read the schema's version";

/// Runs the missing migrations. The write lock serializes concurrent calls.
pub(crate) async fn run(store: &SqliteStore) -> Result<u32, StoreError> {
    check_integrity(store).await?;
    let mut tx = store.write().await?;
    create_list(&mut tx, BREAKING).await?;
    let found = version(&mut tx).await?;
    if found == 0 {
        // A test suite that drops every table leaves the view, and no table can be renamed then.
        let dropped = sqlx::raw_sql("DROP VIEW IF EXISTS outbox_message_status");
        let dropped = dropped.execute(&mut *tx).await;
        dropped.map_err(|e| failed("migrate", e))?;
    }
    for script in sqlite().iter().filter(|s| s.version > found) {
        apply(&mut tx, script).await?;
    }
    settle_in(store, &mut tx).await?;
    commit(tx).await?;
    if (1..SQLITE_VERSION).contains(&found) {
        let path = store.path().display();
        tracing::warn!("upgraded the store {path} from version {found} to {SQLITE_VERSION}");
    }
    Ok(u32::try_from(found.max(SQLITE_VERSION)).unwrap_or(u32::MAX))
}

/// Rejects a corrupt file that is about to be upgraded. It reads the file without blocking writers.
async fn check_integrity(store: &SqliteStore) -> Result<(), StoreError> {
    let mut tx = store.read().await?;
    if !exists(&mut tx, BREAKING).await? {
        return Ok(());
    }
    let found = version(&mut tx).await?;
    if found >= SQLITE_VERSION {
        return Ok(());
    }
    let checked = sqlx::query_scalar("PRAGMA quick_check(1)");
    let flaw: String = match checked.fetch_one(&mut *tx).await {
        Ok(result) => result,
        Err(error) if is_corrupt(&error) => error.to_string(),
        Err(error) => return Err(failed("check the file's integrity", error)),
    };
    if flaw == "ok" {
        return Ok(());
    }
    Err(StoreError::Refused {
        problem: format!(
            "the file is corrupt and was not upgraded from version {found} to {SQLITE_VERSION}: {}",
            flaw.replace('\n', " ")
        ),
        cure: RESTORE.to_owned(),
    })
}

async fn create_list(tx: &mut SqliteConnection, table: &str) -> Result<(), StoreError> {
    let create = format!(
        "CREATE TABLE IF NOT EXISTS {table} (version integer PRIMARY KEY, \
         description text NOT NULL, run_at integer NOT NULL) STRICT"
    );
    let created = sqlx::query(AssertSqlSafe(create)).execute(tx).await;
    created.map(drop).map_err(|e| failed("migrate", e))
}

async fn apply(tx: &mut SqliteConnection, script: &Script) -> Result<(), StoreError> {
    let context = format!("run migration {} ({})", script.version, script.description);
    let run = sqlx::raw_sql(script.sql).execute(&mut *tx).await;
    run.map_err(|e| failed(&context, e))?;
    let table = if script.is_additive() {
        ADDITIVE
    } else {
        BREAKING
    };
    create_list(tx, table).await?;
    let note = format!("INSERT INTO {table} (version, description, run_at) VALUES (?, ?, ?)");
    let noted = sqlx::query(AssertSqlSafe(note))
        .bind(script.version)
        .bind(script.description)
        .bind(now());
    noted.execute(tx).await.map_err(|e| failed(&context, e))?;
    Ok(())
}

/// Records a new store's id and the identity of its file. Later migrations keep both.
async fn settle_in(store: &SqliteStore, tx: &mut SqliteConnection) -> Result<(), StoreError> {
    const HOME: &str = "INSERT INTO outbox_store (one, store_id, file) VALUES (1, ?, ?) \
         ON CONFLICT (one) DO NOTHING";
    let file = identity::of_file(store.path())?;
    let home = sqlx::query(HOME)
        .bind(Uuid::now_v7().simple().to_string())
        .bind(file);
    home.execute(tx).await.map_err(|e| failed("migrate", e))?;
    Ok(())
}

async fn exists(tx: &mut SqliteConnection, table: &str) -> Result<bool, StoreError> {
    let query = sqlx::query("SELECT 1 FROM sqlite_schema WHERE name = ?").bind(table);
    let row = query.fetch_optional(tx).await;
    Ok(row.map_err(|e| failed(READ_VERSION, e))?.is_some())
}

async fn versions(tx: &mut SqliteConnection, table: &str) -> Result<Vec<i64>, StoreError> {
    let query = sqlx::query_scalar(AssertSqlSafe(format!("SELECT version FROM {table}")));
    let versions = query.fetch_all(tx).await;
    versions.map_err(|e| failed(READ_VERSION, e))
}

/// Returns the schema's version, or 0, if this binary can use the schema or upgrade it.
async fn version(tx: &mut SqliteConnection) -> Result<i64, StoreError> {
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

/// Rejects a schema that is missing, older, corrupt, or newer by a breaking migration.
pub(crate) async fn check_version(tx: &mut SqliteConnection) -> Result<(), StoreError> {
    let found = version(tx).await?;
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

fn newer(found: i64) -> StoreError {
    StoreError::Schema {
        problem: format!(
            "the schema is at version {found}, but this binary supports only up to version \
             {SQLITE_VERSION}"
        ),
        cure: "upgrade to a newer outbox release".to_owned(),
    }
}
