//! Reads the migrations that a schema has recorded, and rejects a newer or corrupt schema.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use outbox_core::StoreError;
use outbox_migrations::{Compatibility, History, POSTGRES_VERSION};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row};

use super::admin_db::AdminDb;
use crate::error::OrStoreError;
use crate::sql::{ADMIN_MIGRATIONS, ADMIN_MIGRATIONS_ADDITIVE};

const CONTEXT: &str = "read the schema's version";
const RESTORE: &str = "restore the schema from a backup, or create a new schema";

/// Each version with a checksum that its migration may have.
type Checksums = Arc<[(i64, Vec<u8>)]>;

/// One row of `_migrations` or `_additive_migrations`.
struct Recorded {
    version: i64,
    success: bool,
    checksum: Vec<u8>,
}

/// Returns the schema's version, if this binary can use the schema or upgrade it.
pub(crate) async fn version(db: &AdminDb<'_>, tx: &mut PgConnection) -> Result<i64, StoreError> {
    let breaking = db.query(ADMIN_MIGRATIONS).fetch_all(&mut *tx).await;
    let breaking = breaking.or_store(CONTEXT)?;
    let has_additive = breaking.first().map_or(Ok(false), |row| row.try_get(3));
    let mut additive = Vec::new();
    if has_additive.or_store(CONTEXT)? {
        let rows = db.query(ADMIN_MIGRATIONS_ADDITIVE).fetch_all(tx).await;
        additive = rows.or_store(CONTEXT)?;
    }
    judge(db, &recorded(&breaking)?, &recorded(&additive)?)
}

fn recorded(rows: &[PgRow]) -> Result<Vec<Recorded>, StoreError> {
    let read = |row: &PgRow| {
        Ok(Recorded {
            version: row.try_get(0)?,
            success: row.try_get(1)?,
            checksum: row.try_get(2)?,
        })
    };
    let rows: sqlx::Result<_> = rows.iter().map(read).collect();
    rows.or_store(CONTEXT)
}

fn judge(
    db: &AdminDb<'_>,
    breaking: &[Recorded],
    additive: &[Recorded],
) -> Result<i64, StoreError> {
    let mut history = History::default();
    history.breaking = breaking.iter().map(|row| row.version).collect();
    history.additive = additive.iter().map(|row| row.version).collect();
    let (schema, found) = (db.schema, history.version());
    let corrupt = |what: String, cure: &str| corrupt(schema, found, &what, cure);
    check_compatible(schema, &history)?;
    let checksums = checksums(schema);
    for row in breaking.iter().chain(additive) {
        let version = row.version;
        if !row.success {
            return Err(corrupt(
                format!("migration {version} did not complete"),
                RESTORE,
            ));
        }
        let matches = |(known, sum): &(i64, Vec<u8>)| *known == version && *sum == row.checksum;
        if version <= POSTGRES_VERSION && !checksums.iter().any(matches) {
            let what = format!(
                "checksum mismatch in migration {version}: it was applied from different SQL than \
                 this binary contains"
            );
            let cure = "use the build that created the schema, or restore the schema from a backup";
            return Err(corrupt(what, cure));
        }
    }
    Ok(found)
}

/// Returns the checksums of `schema`. They are computed once for the process, because that hashes
/// every migration, and a relay of many stores opens one for each burst of messages.
fn checksums(schema: &str) -> Checksums {
    static KNOWN: Mutex<BTreeMap<String, Checksums>> = Mutex::new(BTreeMap::new());
    let known = || KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let found = known().get(schema).cloned();
    found.unwrap_or_else(|| {
        let computed = Checksums::from(outbox_migrations::postgres_checksums(schema));
        known().insert(schema.to_owned(), computed.clone());
        computed
    })
}

/// Rejects a schema that is newer than this binary, or that lacks one of its earlier migrations.
pub(crate) fn check_compatible(schema: &str, history: &History) -> Result<(), StoreError> {
    match history.compatibility(POSTGRES_VERSION) {
        Compatibility::Newer => Err(newer(schema, history.version())),
        Compatibility::Missing(version) => {
            let what = format!("migration {version} is missing from the migration history");
            Err(corrupt(schema, history.version(), &what, RESTORE))
        }
        _ => Ok(()),
    }
}

fn corrupt(schema: &str, found: i64, what: &str, cure: &str) -> StoreError {
    StoreError::Schema {
        problem: format!(
            "{what} (schema {schema:?} is at version {found}, this binary at {POSTGRES_VERSION})"
        ),
        cure: cure.to_owned(),
    }
}

fn newer(schema: &str, version: i64) -> StoreError {
    StoreError::Schema {
        problem: format!(
            "schema {schema:?} is at version {version}, newer than version {POSTGRES_VERSION}, \
             which outbox {} supports",
            env!("CARGO_PKG_VERSION"),
        ),
        cure: format!("upgrade to an outbox release that supports version {version}"),
    }
}
