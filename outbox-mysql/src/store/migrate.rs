//! Creates or upgrades the schema and the roles.

use std::collections::HashMap;
use std::sync::LazyLock;

use outbox_core::StoreError;
use outbox_migrations::{
    Compatibility, History, MYSQL_SETUP, MYSQL_VERSION, mysql, mysql_consumers, mysql_replacements,
    mysql_status_view,
};

use super::{MySqlStore, definers, replace};
use crate::connect::pool::Db;
use crate::error::{MIGRATE, failed, is_denied, number, outage, refused};
use crate::inbox::{HAS_OUTBOX, first_statements};
use crate::schema::role::Role;
use crate::sql::{Sql, sql};

const CONTEXT: &str = "migrate";

const NEEDS_ALL: &str = "migrate as a login that has ALL PRIVILEGES on the database";

/// Calls a procedure that returns at once for this version.
const PROBE: Sql =
    Sql::fixed("call outbox_advance(-1, 0, '[]', '[]', null, 0, 0, null, null, '[]', '[]')");

/// The checksum of each version. Every visit and every session compares them.
static CHECKSUMS: LazyLock<HashMap<i64, String>> =
    LazyLock::new(|| mysql().iter().map(|m| (m.version, m.checksum())).collect());

/// Runs the migrations unless the schema is complete. Two processes take turns.
///
/// Every statement can be repeated, so all of them run. That also restores what a dump without
/// routines or without data lacks.
pub(super) async fn run(store: &MySqlStore) -> Result<u32, StoreError> {
    let mut db = store.db(CONTEXT).await?.outliving_errors();
    let migrated = migrate(store, &mut db).await;
    // This releases the lock.
    db.close().await;
    migrated
}

async fn migrate(store: &MySqlStore, db: &mut Db) -> Result<u32, StoreError> {
    let lock = sql!("select get_lock(left(sha2(concat('outbox ', database()), 256), 64), 300)");
    if db.one::<Option<bool>>(lock).await? != Some(true) {
        return Err(outage("another process has been migrating for 5 minutes"));
    }
    let tables =
        sql!("select table_name from information_schema.tables where table_schema = database()");
    let tables: Vec<String> = db.all(tables).await?;
    let found = match tables.iter().any(|table| table == "outbox_migrations") {
        true => version(db).await?,
        false => check_names_are_free(&tables).map(|()| 0)?,
    };
    // This binary could not create the procedures of a newer schema again.
    if (1..=MYSQL_VERSION).contains(&found) {
        definers::drop_orphaned_procedures(db).await?;
    }
    if found < MYSQL_VERSION || !has_tables(&tables) || !is_complete(db).await? {
        let mut statements = MYSQL_SETUP.map(str::to_owned).to_vec();
        for migration in mysql() {
            statements.extend(migration.online_statements());
            statements.push(migration.record());
        }
        if has_status_view(db).await? {
            statements.push(mysql_status_view());
        }
        run_each(store, db, &statements).await?;
    }
    replace_outdated(store, db).await?;
    if let Err(error) = definers::renew_orphaned_guard(db).await {
        tracing::warn!(%error, "failed to check or renew the trigger of `outbox protect`");
    }
    Ok(u32::try_from(found.max(MYSQL_VERSION)).unwrap_or(u32::MAX))
}

/// Returns the replacements that an upgrade has left to do, as far as this login can see.
///
/// Release 1.1.0 made them itself, without the comment. Its `outbox_inbox_open_lane` has none
/// either. If it was interrupted before them, the text of `outbox_inbox_claim_one` shows that.
pub(crate) async fn outdated(db: &mut Db) -> Result<Vec<(String, String)>, StoreError> {
    let unmarked = sql!(
        "select routine_name from information_schema.routines \
          where routine_schema = database() and routine_comment = '' and exists ( \
                select 1 from information_schema.routines \
                 where routine_schema = database() \
                   and (routine_name = 'outbox_inbox_open_lane' and routine_comment <> '' \
                        or routine_name = 'outbox_inbox_claim_one' \
                           and instr(routine_definition, 'store_lane') = 0))"
    );
    let unmarked: Vec<String> = db.all(unmarked).await?;
    let mut replacements = mysql_replacements();
    replacements.retain(|(name, _)| unmarked.contains(name));
    Ok(replacements)
}

async fn replace_outdated(store: &MySqlStore, db: &mut Db) -> Result<(), StoreError> {
    for (name, create) in outdated(db).await? {
        let [names, mode, _] = MYSQL_SETUP.map(str::to_owned);
        let drop = format!("drop procedure if exists {name}");
        // The first CREATE changes nothing. It stops a login that could only drop the procedure.
        run_each(store, db, &[names, mode, create.clone(), drop, create]).await?;
    }
    Ok(())
}

/// Runs statements of migrations. Other sessions may be calling the procedures that exist already.
async fn run_each(
    store: &MySqlStore,
    db: &mut Db,
    statements: &[String],
) -> Result<(), StoreError> {
    let in_use = procedures(db).await?;
    let mut statements = statements.iter().peekable();
    while let Some(statement) = statements.next() {
        if let Some(name) = statement.strip_prefix("drop procedure if exists ")
            && in_use.iter().any(|used| used == name)
            && let Some(create) = statements.peek()
        {
            match replace::procedure(store.pool(), db, name, [statement, create]).await {
                Ok(done) => {
                    done.map_err(|error| denied(error, NEEDS_ALL))?;
                    statements.next();
                    continue;
                }
                Err(error) => {
                    tracing::warn!(%error, "calls of {name} can fail while it is replaced");
                }
            }
        }
        let done = db.try_fetch(Sql::trusted(statement.clone())).await;
        done.map_err(|error| denied(error, NEEDS_ALL))?;
    }
    Ok(())
}

impl MySqlStore {
    /// Creates or upgrades an inbox in a database without an outbox, and returns its version.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the database has an outbox, or the login lacks a privilege.
    pub async fn migrate_inbox(&self) -> Result<u32, StoreError> {
        let mut db = self.db(CONTEXT).await?;
        let migrated = migrate_inbox(self, &mut db).await;
        // Its settings have changed.
        db.close().await;
        migrated
    }

    /// Like [`Self::create_roles`], after [`Self::migrate_inbox`].
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the login may not create or grant them.
    pub async fn create_inbox_roles(&self) -> Result<(), StoreError> {
        let statements = Role::inbox_statements(self.database());
        grant(&mut self.db(CONTEXT).await?, statements).await
    }

    /// Creates or replaces the optional view `outbox_message_status` in a migrated store. Later
    /// migrations keep it current, and [`Self::create_roles`] grants it.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if the login may not create a view.
    pub async fn create_status_view(&self) -> Result<(), StoreError> {
        let mut db = self.db("create the view outbox_message_status").await?;
        let [names, mode, _] = MYSQL_SETUP.map(str::to_owned);
        let created = run_each(self, &mut db, &[names, mode, mysql_status_view()]).await;
        // Its settings have changed.
        db.close().await;
        created
    }
}

async fn migrate_inbox(store: &MySqlStore, db: &mut Db) -> Result<u32, StoreError> {
    if !db.all::<i64>(Sql::fixed(HAS_OUTBOX)).await?.is_empty() {
        return Err(refused(
            "the database has an outbox, which includes the inbox",
            "run `outbox migrate` without --inbox",
        ));
    }
    run_each(store, db, &[first_statements(), mysql_consumers()].concat()).await?;
    replace_outdated(store, db).await?;
    Ok(u32::try_from(MYSQL_VERSION).unwrap_or(u32::MAX))
}

async fn has_status_view(db: &mut Db) -> Result<bool, StoreError> {
    db.one(sql!(
        "select count(*) > 0 from information_schema.tables where table_schema = database() \
            and table_name = 'outbox_message_status' and table_type = 'VIEW'"
    ))
    .await
}

/// Returns whether `found` has every table of the schema.
fn has_tables(found: &[String]) -> bool {
    let mut needed = mysql().iter().flat_map(|m| m.creates("table"));
    needed.all(|name| found.iter().any(|table| table == name))
}

/// `CREATE TABLE IF NOT EXISTS` would silently accept an application's own table.
fn check_names_are_free(tables: &[String]) -> Result<(), StoreError> {
    let mut ours = mysql()[1..]
        .iter()
        .flat_map(|migration| migration.creates("table"))
        // A consumer may have created these.
        .filter(|name| !name.starts_with("outbox_inbox"));
    match ours.find(|name| tables.iter().any(|table| table == name)) {
        None => Ok(()),
        Some(name) => Err(refused(
            format!("the database has a table {name} that outbox did not create"),
            "rename that table, or install the outbox in another database of the same server",
        )),
    }
}

/// Returns whether the procedures and the initial rows exist.
async fn is_complete(db: &mut Db) -> Result<bool, StoreError> {
    Ok(missing_procedure(&procedures(db).await?).is_none() && has_initial_rows(db).await?)
}

async fn procedures(db: &mut Db) -> Result<Vec<String>, StoreError> {
    let names = sql!(
        "select routine_name from information_schema.routines where routine_schema = database()"
    );
    db.all(names).await
}

/// Returns a procedure of the schema that is not among `names`.
pub(crate) fn missing_procedure(names: &[String]) -> Option<&'static str> {
    let mut needed = mysql()
        .iter()
        .flat_map(|migration| migration.creates("procedure"));
    needed.find(|needed| !names.iter().any(|name| name == needed))
}

pub(crate) async fn has_initial_rows(db: &mut Db) -> Result<bool, StoreError> {
    db.one(sql!(
        "select (select count(*) from outbox_head) + (select count(*) from outbox_store) \
                + (select count(*) from outbox_lock) >= 4"
    ))
    .await
}

pub(crate) async fn create_roles(store: &MySqlStore) -> Result<(), StoreError> {
    let mut db = store.db(CONTEXT).await?;
    let mut statements = Role::statements(store.database());
    if has_status_view(&mut db).await? {
        statements.push(Role::status_view_grant(store.database()));
    }
    grant(&mut db, statements).await
}

async fn grant(db: &mut Db, statements: Vec<String>) -> Result<(), StoreError> {
    let statements = statements.into_iter().map(Sql::trusted).collect();
    let created = db.try_run_all(statements).await;
    created.map_err(|error| denied(error, "use a login that has CREATE USER and GRANT OPTION"))
}

fn denied(error: sqlx::Error, cure: &str) -> StoreError {
    // MariaDB denies the grant of a role as it denies a login.
    let is_denied = is_denied(&error) || matches!(number(&error), Some(1045 | 1698));
    match error.as_database_error() {
        Some(cause) if is_denied => refused(cause.message(), cure),
        _ => failed(CONTEXT, error),
    }
}

/// Returns the schema's version, if this binary can use the schema or upgrade it.
async fn version(db: &mut Db) -> Result<i64, StoreError> {
    let mut history = History::default();
    let recorded = sql!("select version, additive, checksum from outbox_migrations");
    for (version, additive, checksum) in db.all::<(i64, bool, String)>(recorded).await? {
        if CHECKSUMS.get(&version).is_some_and(|own| *own != checksum) {
            return Err(schema(
                format!(
                    "checksum mismatch in migration {version}: it was applied from different SQL \
                     than this binary contains"
                ),
                "use the build that created the schema, or create a new database",
            ));
        }
        match additive {
            true => history.additive.push(version),
            false => history.breaking.push(version),
        }
    }
    let found = history.version();
    match history.compatibility(MYSQL_VERSION) {
        Compatibility::Newer => Err(schema(
            format!(
                "the schema is at version {found}, but this binary supports only up to version \
                 {MYSQL_VERSION}"
            ),
            "upgrade to a newer outbox release",
        )),
        Compatibility::Missing(version) => Ok(version - 1),
        _ => Ok(found),
    }
}

/// Rejects a schema that is missing, older, or newer by a breaking migration.
pub(crate) async fn check_version(db: &mut Db) -> Result<(), StoreError> {
    match version(db).await? {
        MYSQL_VERSION.. => Ok(()),
        found => Err(schema(
            format!(
                "the schema is at version {found}, but this binary needs version {MYSQL_VERSION}"
            ),
            MIGRATE,
        )),
    }
}

/// Checks that this login can run the sequencer.
pub(crate) async fn check_procedures(db: &mut Db) -> Result<(), StoreError> {
    db.run(PROBE).await.map(drop)
}

fn schema(problem: String, cure: &str) -> StoreError {
    let cure = cure.to_owned();
    StoreError::Schema { problem, cure }
}
