//! Checks that the schema is complete, and that this binary can use it.

use std::collections::HashMap;
use std::sync::LazyLock;

use outbox_core::StoreError;
use outbox_migrations::{Compatibility, History, MYSQL_VERSION, mysql, mysql_replacements};

use crate::connect::pool::Db;
use crate::error::MIGRATE;
use crate::sql::{Sql, sql};

/// Calls a procedure that returns at once for this version.
const PROBE: Sql =
    Sql::fixed("call outbox_advance(-1, 0, '[]', '[]', null, 0, 0, null, null, '[]', '[]')");

/// Lists the database's procedures that this login can see.
pub(crate) const PROCEDURES: &str = "select routine_name from information_schema.routines \
     where routine_schema = database() and routine_type = 'PROCEDURE'";

/// The checksum of each version. Every visit and every session compares them.
static CHECKSUMS: LazyLock<HashMap<i64, String>> =
    LazyLock::new(|| mysql().iter().map(|m| (m.version, m.checksum())).collect());

/// Rejects a schema that is missing, older, or newer by a breaking migration.
pub(crate) async fn check_version(db: &mut Db) -> Result<(), StoreError> {
    match usable_version(db).await? {
        MYSQL_VERSION.. => Ok(()),
        found => Err(schema_error(
            format!(
                "the schema is at version {found}, but this binary needs version {MYSQL_VERSION}"
            ),
            MIGRATE,
        )),
    }
}

/// Returns the schema's version, if this binary can use the schema or upgrade it.
pub(crate) async fn usable_version(db: &mut Db) -> Result<i64, StoreError> {
    let mut history = History::default();
    let recorded = sql!("select version, additive, checksum from outbox_migrations");
    for (version, additive, checksum) in db.all::<(i64, bool, String)>(recorded).await? {
        if CHECKSUMS.get(&version).is_some_and(|own| *own != checksum) {
            return Err(schema_error(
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
        Compatibility::Newer => Err(schema_error(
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

/// Checks that this login can run the sequencer.
pub(crate) async fn check_procedures(db: &mut Db) -> Result<(), StoreError> {
    db.run(PROBE).await.map(drop)
}

/// Returns a procedure of the schema that is not among `names`.
pub(crate) fn missing_procedure(names: &[String]) -> Option<&'static str> {
    let mut needed = mysql()
        .iter()
        .flat_map(|migration| migration.creates("procedure"));
    needed.find(|needed| !names.iter().any(|name| name == needed))
}

/// Removes each `CREATE PROCEDURE IF NOT EXISTS` that would change nothing. On MySQL it would still
/// wait for every handler whose transaction has called the procedure, and hold up all new calls.
pub(crate) fn without_existing(mut statements: Vec<String>, existing: &[String]) -> Vec<String> {
    let mut follows_drop = false;
    statements.retain(|statement| {
        let exists = statement
            .strip_prefix("create procedure if not exists ")
            .and_then(|rest| rest.split_once('('))
            .is_some_and(|(name, _)| existing.iter().any(|one| one == name));
        let is_needed = follows_drop || !exists;
        follows_drop = statement.starts_with("drop procedure");
        is_needed
    });
    statements
}

/// Returns the replacements that an upgrade has left to do, as far as this login can see.
///
/// Release 1.1.0 made them itself, without the comment. Its `outbox_inbox_open_lane` has none
/// either. If it was interrupted before them, the text of `outbox_inbox_claim_one` shows that.
/// On MariaDB, that release's text is outdated too, because its `DELETE` can lock a second row.
pub(crate) async fn outdated(db: &mut Db) -> Result<Vec<(String, String)>, StoreError> {
    let unmarked = sql!(
        "select routine_name from information_schema.routines \
          where routine_schema = database() and routine_comment = '' and exists ( \
                select 1 from information_schema.routines \
                 where routine_schema = database() \
                   and (routine_name = 'outbox_inbox_open_lane' and routine_comment <> '' \
                        or routine_name = 'outbox_inbox_claim_one' \
                           and instr(routine_definition, 'store_lane') = 0)) \
          /*M! union select routine_name from information_schema.routines \
          where routine_schema = database() and routine_name = 'outbox_inbox_claim_one' \
            and instr(routine_definition, 'delete from outbox_inbox_deferred') > 0 */"
    );
    let unmarked: Vec<String> = db.all(unmarked).await?;
    let mut replacements = mysql_replacements();
    replacements.retain(|(name, _)| unmarked.contains(name));
    Ok(replacements)
}

pub(crate) async fn has_initial_rows(db: &mut Db) -> Result<bool, StoreError> {
    db.one(sql!(
        "select (select count(*) from outbox_head) + (select count(*) from outbox_store) \
                + (select count(*) from outbox_lock) >= 4"
    ))
    .await
}

fn schema_error(problem: String, cure: &str) -> StoreError {
    let cure = cure.to_owned();
    StoreError::Schema { problem, cure }
}
