//! Creates or upgrades the schema, in one transaction.

use outbox_core::StoreError;
use outbox_migrations::{SQLITE_VERSION, Script, sqlite};
use sqlx::{AssertSqlSafe, SqliteConnection};
use uuid::Uuid;

use crate::connect::file_id;
use crate::error::{RESTORE, failed, is_corrupt};
use crate::handle::{SqliteStore, commit};
use crate::schema::row::now;
use crate::schema::version::{ADDITIVE, BREAKING, exists, usable_version};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_sqlite::admin::migrate";

/// Runs the missing migrations. The write lock serializes concurrent calls.
pub(crate) async fn run(store: &SqliteStore) -> Result<u32, StoreError> {
    check_integrity(store).await?;
    let mut tx = store.write().await?;
    create_list(&mut tx, BREAKING).await?;
    let found = usable_version(&mut tx).await?;
    if found == 0 {
        // A test suite that drops every table leaves the view, and no table can be renamed then.
        let dropped = sqlx::raw_sql("DROP VIEW IF EXISTS outbox_message_status");
        let dropped = dropped.execute(&mut *tx).await;
        dropped.map_err(|e| failed("migrate", e))?;
    }
    for script in sqlite().iter().filter(|s| s.version > found) {
        apply(&mut tx, script).await?;
    }
    record_identity(store, &mut tx).await?;
    commit(tx).await?;
    if (1..SQLITE_VERSION).contains(&found) {
        let path = store.path().display();
        tracing::warn!(
            target: LOGGER,
            "upgraded the store {path} from version {found} to {SQLITE_VERSION}"
        );
    }
    Ok(u32::try_from(found.max(SQLITE_VERSION)).unwrap_or(u32::MAX))
}

/// Rejects a corrupt file that is about to be upgraded. It reads the file without blocking writers.
async fn check_integrity(store: &SqliteStore) -> Result<(), StoreError> {
    let mut tx = store.read().await?;
    if !exists(&mut tx, BREAKING).await? {
        return Ok(());
    }
    let found = usable_version(&mut tx).await?;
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
async fn record_identity(store: &SqliteStore, tx: &mut SqliteConnection) -> Result<(), StoreError> {
    const RECORD_IDENTITY: &str = "INSERT INTO outbox_store (one, store_id, file) VALUES (1, ?, ?) \
         ON CONFLICT (one) DO NOTHING";
    let file = file_id::of_file(store.path())?;
    let identity = sqlx::query(RECORD_IDENTITY)
        .bind(Uuid::now_v7().simple().to_string())
        .bind(file);
    identity
        .execute(tx)
        .await
        .map_err(|e| failed("migrate", e))?;
    Ok(())
}
