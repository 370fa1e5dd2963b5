//! Makes a copied or restored store the authoritative one.

use outbox_core::{Adoption, Standing, StoreError};
use sqlx::sqlite::SqliteRow;
use sqlx::{AssertSqlSafe, SqliteConnection};
use uuid::Uuid;

use super::repair;
use crate::error::failed;
use crate::handle::{SqliteStore, commit};
use crate::schema::audit::note;
use crate::schema::identity::Identity;
use crate::schema::preconditions;
use crate::schema::row::get;
use crate::schema::sequence::{last_seq, set_sequence};
use crate::schema::version::check_version;

const CONTEXT: &str = "adopt the store";

const RECORD_IDENTITY: &str = "INSERT INTO outbox_store (one, store_id, file) VALUES (1, ?1, ?2) \
     ON CONFLICT (one) DO UPDATE SET store_id = ?1, file = ?2";

/// Makes running leaders open the store again, under its new id.
const RELEASE: &str = "UPDATE outbox_lease SET owner = NULL";

/// Lets each destination accept the next broker log that it is delivered to.
const ANY_LOG: &str = "UPDATE outbox_destination SET log = NULL";

const DESTINATIONS: &str = "SELECT destination, cursor FROM outbox_progress ORDER BY destination";

/// What [`adopt`] would do.
pub(crate) async fn adoption(store: &SqliteStore) -> Result<Adoption, StoreError> {
    // Read before `tx` takes its snapshot, because a running relay keeps advancing the witness.
    let highest_read = store.witness().highest()?;
    let mut tx = store.read().await?;
    check_version(&mut tx).await?;
    let identity = Identity::read(store.path(), &mut tx).await?;
    let last = last_seq(&mut tx).await?;
    let restored = (last < highest_read).then(|| {
        format!(
            "the sequence is at {last}, but messages up to seq {highest_read} were already read"
        )
    });
    let damage = match preconditions::is_intact(&mut tx).await? {
        true => preconditions::deleted_row(&mut tx, None).await?,
        false => Some(preconditions::REBUILT.to_owned()),
    };
    Ok(Adoption {
        was: Some(format!(
            "store {}, file {}",
            identity.store_id, identity.stored
        )),
        is: format!("file {} ({})", identity.found, store.path().display()),
        problem: (!identity.is_same_file())
            .then(|| identity.problem())
            .or(damage)
            .or(restored),
        destinations: destinations(&mut tx).await?,
    })
}

/// Gives the file a new `store_id`, and advances the sequence past every seq that a relay has read.
/// Running leaders open the store again, under the new id.
pub(crate) async fn adopt(store: &SqliteStore) -> Result<Vec<String>, StoreError> {
    let mut tx = store.write().await?;
    check_version(&mut tx).await?;
    let identity = Identity::read(store.path(), &mut tx).await?;
    repair::repair(store, &mut tx).await?;
    let highest_read = store.witness().highest()?;
    if last_seq(&mut tx).await? < highest_read {
        let set = sqlx::raw_sql(AssertSqlSafe(set_sequence(highest_read)))
            .execute(&mut *tx)
            .await;
        set.map_err(|e| failed(CONTEXT, e))?;
    }
    assign_store_id(&mut tx, identity.found).await?;
    note(&mut tx, "adopt", "the store", 0).await?;
    let destinations = destinations(&mut tx).await?;
    for destination in &destinations {
        note(&mut tx, "adopt", &destination.name, 0).await?;
    }
    commit(tx).await?;
    Ok(destinations.into_iter().map(|d| d.name).collect())
}

async fn destinations(tx: &mut SqliteConnection) -> Result<Vec<Standing>, StoreError> {
    let rows = sqlx::query(DESTINATIONS).fetch_all(tx).await;
    let standing = |row: &SqliteRow| {
        Ok(Standing {
            name: get(row, 0)?,
            cursor: get(row, 1)?,
        })
    };
    let rows = rows.map_err(|e| failed(CONTEXT, e))?;
    rows.iter().map(standing).collect()
}

async fn assign_store_id(tx: &mut SqliteConnection, file: String) -> Result<(), StoreError> {
    let store_id = Uuid::now_v7().simple().to_string();
    for query in [
        sqlx::query(RECORD_IDENTITY).bind(store_id).bind(file),
        sqlx::query(RELEASE),
        sqlx::query(ANY_LOG),
    ] {
        query
            .execute(&mut *tx)
            .await
            .map_err(|e| failed(CONTEXT, e))?;
    }
    Ok(())
}
