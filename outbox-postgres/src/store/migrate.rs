//! Creates and upgrades the schema.
//!
//! An empty database gets the current schema in one transaction.
//!
//! Each migration is a transaction of its own, under a lock on the list of migrations
//! (`prepare.sql`). Several processes may therefore migrate at once, also behind a transaction-mode
//! pooler, and an interrupted migration leaves nothing behind.
//!
//! A transaction waits for at most one lock that writers need, and only briefly ([`LockWait`]). So
//! it cannot deadlock with a writer.

use std::time::Duration;

use outbox_core::StoreError;
use outbox_migrations::{
    PostgresMigration, postgres, postgres_install, postgres_prepare, postgres_step,
};
use sqlx::postgres::PgDatabaseError;
use sqlx::{AssertSqlSafe, PgConnection, Row};

use super::dump;
use crate::connect::lock_wait::{LockWait, is_lock_timeout};
use crate::error::store_error;
use crate::schema::admin_db::AdminDb;
use crate::schema::{history, version};
use crate::sql::{ADMIN_HAND_OVER, ADMIN_HAS_INBOX, GIVE_RIGHTS};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_postgres::admin::migrate";

/// How often a migration that lost a race for a row of the catalogues is run again. Roles belong to
/// the cluster, and two databases may be migrated at once.
const RACES_MAX: u32 = 50;

/// How long one step retries its locks, and how long it waits for another process's step.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(60);

/// The migration that gives every table to one owner, all in one transaction.
const ONE_OWNER: i64 = 9;

/// Why a step failed.
enum Failure {
    /// The server returned an error.
    Sql(sqlx::Error),
    /// The schema is not one that this program can upgrade.
    Schema(StoreError),
}

impl From<sqlx::Error> for Failure {
    fn from(error: sqlx::Error) -> Self {
        Self::Sql(error)
    }
}

/// Creates or upgrades the schema, also when it belongs to `trusted`. Returns its version.
pub(crate) async fn migrate(db: &AdminDb<'_>, trusted: Option<&str>) -> Result<u32, StoreError> {
    let migrations = postgres(db.schema);
    let prepare = postgres_prepare(db.schema, trusted);
    let (mut races, mut wait) = (0, LockWait::new(LOCK_WAIT_MAX));
    loop {
        match step(db, &migrations, &prepare, trusted, &wait).await {
            Ok(None) => (races, wait) = (0, LockWait::new(LOCK_WAIT_MAX)),
            Ok(Some(version)) => return Ok(u32::try_from(version).unwrap_or(u32::MAX)),
            Err(Failure::Sql(error)) if is_lock_timeout(&error) => {
                if wait.is_first() {
                    tracing::warn!(
                        target: LOGGER,
                        "an open transaction holds a table that the migration needs: retrying for \
                         up to {LOCK_WAIT_MAX:?}"
                    );
                }
                if !wait.retry().await {
                    return Err(failed(db, error));
                }
            }
            Err(Failure::Sql(error)) if races < RACES_MAX && is_race(&error) => races += 1,
            Err(Failure::Sql(error)) => return Err(failed(db, error)),
            Err(Failure::Schema(error)) => return Err(error),
        }
    }
}

/// Runs the next step in a transaction. Returns the schema's version when it was the last one.
async fn step(
    db: &AdminDb<'_>,
    migrations: &[PostgresMigration],
    prepare: &str,
    trusted: Option<&str>,
    wait: &LockWait,
) -> Result<Option<i64>, Failure> {
    let mut tx = db.begin_unchecked().await.map_err(Failure::Schema)?;
    let trust = version::reject_untrusted_members(db.schema, &mut tx, trusted).await;
    trust.map_err(Failure::Schema)?;
    // A message is parsed before it runs, so the setting for literals precedes the migration's.
    let turn = format!(
        "set local standard_conforming_strings = on; set local lock_timeout = {}",
        LOCK_WAIT_MAX.as_millis()
    );
    run(&mut tx, &turn).await?;
    run(&mut tx, prepare).await?;
    let found = history::version(db, &mut tx).await;
    let found = found.map_err(Failure::Schema)?;
    let next = migrations.iter().find(|m| m.version > found);
    let whole = match found {
        0 => without_history(db, &mut tx).await?,
        _ => None,
    };
    let sql = match (whole, next) {
        (Some(sql), _) => sql,
        (None, Some(migration)) => match hand_over(db, &mut tx, found).await? {
            Some(sql) => sql,
            None => postgres_step(migration, db.schema),
        },
        // Roles that were missing at the last migration may exist now.
        (None, None) => db.statements.get(GIVE_RIGHTS).as_str().to_owned(),
    };
    if let Err(error) = run(&mut tx, &(wait.statement() + &sql)).await {
        // A dropped transaction would stay open during the pause.
        tx.rollback().await.ok();
        return Err(error.into());
    }
    tx.commit().await?;
    Ok(next.is_none().then_some(found))
}

/// For a schema without a migration history: returns the SQL that completes a schema-only dump or
/// installs the current schema. Returns `None` if it has an inbox. Consumers may be running then,
/// and the migrations lock one of their tables at a time.
async fn without_history(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Option<String>, Failure> {
    if let Some(sql) = dump::restore_sql(db, tx).await.map_err(Failure::Schema)? {
        return Ok(Some(sql));
    }
    let has_inbox: bool = db.query(ADMIN_HAS_INBOX).fetch_one(tx).await?.try_get(0)?;
    Ok((!has_inbox).then(|| postgres_install(db.schema)))
}

/// Returns the statement that changes the owner of one table ahead of migration [`ONE_OWNER`],
/// which then has no table left to lock.
async fn hand_over(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
    version: i64,
) -> sqlx::Result<Option<String>> {
    if version >= ONE_OWNER {
        return Ok(None);
    }
    let row = db.query(ADMIN_HAND_OVER).fetch_optional(tx).await?;
    row.map(|row| row.try_get(0)).transpose()
}

async fn run(tx: &mut PgConnection, sql: &str) -> sqlx::Result<()> {
    let sql = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
    sql.execute(tx).await.map(drop)
}

/// Converts the server's error, with a hint for the known causes.
fn failed(db: &AdminDb<'_>, error: sqlx::Error) -> StoreError {
    let database = error.as_database_error();
    let code = database.and_then(|error| error.code()).unwrap_or_default();
    let known = database.and_then(|error| error.try_downcast_ref::<PgDatabaseError>());
    let cure = match (&*code, known.and_then(PgDatabaseError::hint)) {
        ("42501", Some(hint)) => hint.to_owned(),
        ("42501", None) => {
            "migrate as the owner of the schema (`\\dn` in psql shows it), or as a superuser with \
             --trust-owner OWNER if another role owns some of its functions. To create a new \
             schema, the login needs: grant create on database … to …"
                .to_owned()
        }
        ("55P03", _) => {
            "end the long-running transactions that use the outbox's tables (`outbox doctor` \
             shows the oldest), and try again"
                .to_owned()
        }
        _ => return store_error(&format!("migrate schema {:?}", db.schema), error),
    };
    StoreError::Refused {
        problem: database.map(|e| e.message().to_owned()).unwrap_or_default(),
        cure,
    }
}

/// Returns whether another session changed the same catalog row or created the same object.
///
/// A role that another database's migration has just created is listed in `pg_roles` a moment
/// before this backend's cache has it. Until then, a grant to it fails with `undefined_object`.
fn is_race(error: &sqlx::Error) -> bool {
    error.as_database_error().is_some_and(|error| {
        error.message() == "tuple concurrently updated"
            || error.message() == "tuple concurrently deleted"
            || matches!(
                error.code().as_deref(),
                Some("40P01" | "23505" | "42P06" | "42P07" | "42704")
            )
    })
}
