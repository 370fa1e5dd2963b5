//! Checks the schema's version and ownership, and explains each failure.

use outbox_core::StoreError;
use sqlx::{PgConnection, PgExecutor, Row};

use super::admin_db::AdminDb;
use super::history;
use crate::error::{ANY_ROLE, OrStoreError};
use crate::sql::{self, ADMIN_HAS_VERSION, STRANGERS, TRUST};

/// Checks, inside the caller's transaction, that this binary can use the schema. Returns the
/// schema's version, which is higher than the binary's after additive migrations.
pub(crate) async fn check(db: &AdminDb<'_>, tx: &mut PgConnection) -> Result<i64, StoreError> {
    let context = "read the schema's version";
    let found = db
        .query(ADMIN_HAS_VERSION)
        .fetch_optional(&mut *tx)
        .await
        .or_store(context)?;
    // The checks for a superuser find nothing for another login, but take milliseconds to plan.
    let is_superuser = found.as_ref().map_or(Ok(true), |found| found.try_get(2));
    let may_be_superuser = is_superuser.or_store(context)?;
    if may_be_superuser {
        reject_untrusted_members(db.schema, tx, None).await?;
    }
    let Some(found) = found else {
        return Err(missing(db.schema));
    };
    if !found.try_get::<bool, _>(0).or_store(context)? {
        return Err(StoreError::Refused {
            problem: format!(
                "this login lacks the USAGE privilege on schema {:?}",
                db.schema
            ),
            cure: ANY_ROLE.to_owned(),
        });
    }
    if !found.try_get::<bool, _>(1).or_store(context)? {
        return Err(missing(db.schema));
    }
    // So far only the catalogs were read. The next statements read the schema itself.
    if may_be_superuser {
        reject_untrusted_objects(db.schema, &mut *tx).await?;
    }
    let version = history::version(db, tx).await?;
    check_current(db.schema, version).map(|()| version)
}

/// Rejects a schema that needs a migration.
pub(crate) fn check_current(schema: &str, version: i64) -> Result<(), StoreError> {
    let ours = outbox_migrations::POSTGRES_VERSION;
    let problem = match version {
        0 => format!("schema {schema:?} was never migrated, or was loaded from a schema-only dump"),
        _ if version < ours => {
            format!("schema {schema:?} is at version {version}, older than this binary's {ours}")
        }
        _ => return Ok(()),
    };
    Err(StoreError::Schema {
        problem,
        cure: "run `outbox migrate`".to_owned(),
    })
}

/// Rejects a superuser's login if another role than `trusted` can change the outbox's functions.
pub(crate) async fn reject_untrusted_members(
    schema: &str,
    tx: &mut PgConnection,
    trusted: Option<&str>,
) -> Result<(), StoreError> {
    let context = "check which roles can change the outbox's functions";
    let row = sql::once(TRUST, schema).bind(trusted.unwrap_or_default());
    let row = row.fetch_one(tx).await.or_store(context)?;
    let Some(others) = row.try_get::<Option<String>, _>(0).or_store(context)? else {
        return Ok(());
    };
    Err(StoreError::Refused {
        problem: format!(
            "this login is a superuser, and {others} could gain its privileges: members of \
             outbox_owner can change every outbox that a superuser created in this cluster"
        ),
        cure: format!(
            "use a login that is not a superuser, or run `revoke outbox_owner from {others}`"
        ),
    })
}

/// Rejects a superuser's login if a less privileged role could make it run code through this
/// schema. The search path must be pinned.
pub(crate) async fn reject_untrusted_objects(
    schema: &str,
    on: impl PgExecutor<'_>,
) -> Result<(), StoreError> {
    let context = "check the schema's ownership";
    let found = sql::once(STRANGERS, schema).fetch_optional(on).await;
    let Some(row) = found.or_store(context)? else {
        return Ok(());
    };
    let thing: Option<String> = row.try_get(0).or_store(context)?;
    let Some(thing) = thing else {
        return Err(missing(schema));
    };
    let owner: Option<String> = row.try_get(1).or_store(context)?;
    Err(match owner {
        // Only release 3d6b46d used this role, and it cannot log in.
        Some(owner) if owner == "outbox_maintainer" => StoreError::Schema {
            problem: format!(
                "schema {schema:?} is older than this binary's version {}: {thing} still belongs \
                 to {owner}",
                outbox_migrations::POSTGRES_VERSION
            ),
            cure: "run `outbox migrate`".to_owned(),
        },
        Some(owner) => StoreError::Refused {
            problem: format!(
                "this login is a superuser, and {thing} belongs to {owner}: code that this role \
                 put there would run with superuser privileges"
            ),
            cure: format!(
                "log in as {owner} instead, or as a role to which it has granted privileges"
            ),
        },
        None => StoreError::Refused {
            problem: format!(
                "this login is a superuser, and {thing} is not part of the outbox: it would run \
                 with superuser privileges"
            ),
            cure: "drop it, or use a login that is not a superuser".to_owned(),
        },
    })
}

pub(crate) fn missing(schema: &str) -> StoreError {
    StoreError::Schema {
        problem: format!("there is no outbox in schema {schema:?} of this database"),
        cure: "run `outbox migrate`, or correct the database and schema in the store's settings"
            .to_owned(),
    }
}
