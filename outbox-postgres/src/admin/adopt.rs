//! Makes a copied or restored store the authoritative one.

use outbox_core::{Adoption, Seq, Standing, StoreError};
use sqlx::{PgConnection, Row};

use crate::connect::pool::Loan;
use crate::error::{OrStoreError, store_error};
use crate::schema::admin_db::AdminDb;
use crate::schema::identity::{Identity, StoredIdentity};
use crate::schema::preconditions;
use crate::schema::recovery::{self, Search};
use crate::sql::{
    ADMIN_ADOPT_IDENTITY, ADMIN_ADOPT_PROGRESS, ADMIN_DECLARE_LOCK, ADMIN_DESTINATIONS,
    ADMIN_PROGRESS_INSERT, ADMIN_RECOVERY, ADMIN_RELINK, ADMIN_REPAIR_RECORDS,
};

const CONTEXT: &str = "adopt the store";

/// What [`adopt`] would do.
pub(crate) async fn adoption(db: &AdminDb<'_>) -> Result<Adoption, StoreError> {
    let mut tx = begin(db).await?;
    let identity = Identity::read(&mut tx, db.statements).await?;
    let was = |known: &StoredIdentity| {
        format!(
            "{}, reached at {}",
            known.location,
            known.addresses.join(", ")
        )
    };
    let is_linked = preconditions::is_linked(&mut tx, db.statements).await?;
    let unlinked = (!is_linked).then(|| preconditions::UNLINKED.to_owned());
    Ok(Adoption {
        was: identity.known.as_ref().map(was),
        is: format!("{}, reached at {}", identity.here, db.address),
        problem: unlinked.or(identity.find(db.address).err()),
        destinations: destinations(db, &mut tx)
            .await?
            .into_iter()
            .map(|(name, cursor)| Standing {
                name,
                cursor: cursor.unwrap_or_default(),
            })
            .collect(),
    })
}

/// Starts a new history at this location, rewrites every destination's progress under it, and
/// returns the destinations' names. All leases end, so the leaders resume under the new history.
/// Sequences are advanced and skipped messages are moved first.
pub(crate) async fn adopt(db: &AdminDb<'_>) -> Result<Vec<String>, StoreError> {
    let mut tx = begin(db).await?;
    db.query(ADMIN_DECLARE_LOCK)
        .execute(&mut *tx)
        .await
        .or_store(CONTEXT)?;
    relink(db, &mut tx).await?;
    let Identity { known, here, .. } = Identity::read(&mut tx, db.statements).await?;
    // Whether the xids in the stored progress belong to this cluster.
    let same_cluster = known.is_some_and(|known| known.location.system == here.system);
    let search = Search::Everything { same_cluster };
    let recovered = recovery::recover(&mut tx, db.statements, search).await;
    recovered.map_err(recovery::failed)?;
    let new = StoredIdentity::new(&here, db.address);
    new.bind(db.query(ADMIN_ADOPT_IDENTITY))
        .execute(&mut *tx)
        .await
        .or_store(CONTEXT)?;
    let destinations = destinations(db, &mut tx).await?;
    for (name, cursor) in &destinations {
        let history = new.history.to_string();
        if cursor.is_none() {
            // Its progress was lost. Start from the beginning, because a duplicate is better than a
            // loss.
            let first = db.query(ADMIN_PROGRESS_INSERT).bind(name).bind(&history);
            first
                .bind(0 as Seq)
                .execute(&mut *tx)
                .await
                .or_store(CONTEXT)?;
        }
        db.query(ADMIN_ADOPT_PROGRESS)
            .bind(name)
            .bind(history)
            .bind(same_cluster)
            .execute(&mut *tx)
            .await
            .or_store(CONTEXT)?;
    }
    let repaired = db.query(ADMIN_REPAIR_RECORDS).execute(&mut *tx).await;
    repaired.or_store(CONTEXT)?;
    tx.commit().await.or_store(CONTEXT)?;
    Ok(destinations.into_iter().map(|(name, _)| name).collect())
}

/// Binds the sequence and the views to tables that have replaced the outbox's own.
async fn relink(db: &AdminDb<'_>, tx: &mut PgConnection) -> Result<(), StoreError> {
    if preconditions::is_linked(tx, db.statements).await? {
        return Ok(());
    }
    let relinked = db.query(ADMIN_RELINK).execute(tx).await;
    relinked.map(drop).map_err(|error| match error {
        sqlx::Error::Database(error) => StoreError::Refused {
            problem: format!(
                "{}, and the repair failed: {}",
                preconditions::UNLINKED,
                error.message()
            ),
            cure: preconditions::RELINK.to_owned(),
        },
        error => store_error(CONTEXT, error),
    })
}

/// Begins a transaction, and rejects a standby: it cannot report its identity or be adopted.
async fn begin(db: &AdminDb<'_>) -> Result<Loan, StoreError> {
    let mut tx = db.begin().await?;
    let row = db.query(ADMIN_RECOVERY).fetch_one(&mut *tx).await;
    match row.and_then(|row| row.try_get(0)).or_store(CONTEXT)? {
        false => Ok(tx),
        true => Err(StoreError::Refused {
            problem: "the server is in recovery (a standby)".to_owned(),
            cure: "connect to the primary, or promote this server first".to_owned(),
        }),
    }
}

/// Each destination with its cursor, by name.
async fn destinations(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Vec<(String, Option<Seq>)>, StoreError> {
    let rows = db.query(ADMIN_DESTINATIONS).fetch_all(tx).await;
    let rows = rows.or_store(CONTEXT)?;
    let each = rows
        .iter()
        .map(|row| Ok((row.try_get(0)?, row.try_get(2)?)));
    each.collect::<sqlx::Result<_>>().or_store(CONTEXT)
}
