//! Makes a copied or restored store the authoritative one.

use outbox_core::{Adoption, Standing, StoreError};

use super::audit::Deciding;
use super::migrate;
use crate::identity::{Identity, new_history};
use crate::pool::Db;
use crate::sql::sql;
use crate::store::MySqlStore;

const CONTEXT: &str = "adopt the store";

pub(super) async fn adoption(store: &MySqlStore) -> Result<Adoption, StoreError> {
    let mut db = store.read(CONTEXT).await?;
    migrate::check_version(&mut db).await?;
    let found = Identity::read(&mut db, store.pool().place()).await?;
    Ok(Adoption {
        was: found.was().map(ToString::to_string),
        is: found.here.to_string(),
        problem: found.resolve().err(),
        destinations: destinations(&mut db).await?,
    })
}

/// Starts a new history here. Running leaders lose their leases, and open the store again.
pub(super) async fn adopt(store: &MySqlStore) -> Result<Vec<String>, StoreError> {
    let mut tx = Deciding::begin(store, CONTEXT).await?;
    migrate::check_version(&mut tx).await?;
    tx.run(sql!(
        "update outbox_destination set log_id = null; update outbox_lease set owner = null; \
         select one from outbox_store for update"
    ))
    .await?;
    let found = Identity::read(&mut tx, store.pool().place()).await?;
    found.record(&mut tx, &new_history(), &found.here).await?;
    tx.note("adopt", "the store", 0).await?;
    let destinations = destinations(&mut tx).await?;
    for destination in &destinations {
        tx.note("adopt", &destination.name, 0).await?;
    }
    tx.commit().await?;
    Ok(destinations.into_iter().map(|d| d.name).collect())
}

async fn destinations(db: &mut Db) -> Result<Vec<Standing>, StoreError> {
    let query = sql!("select destination, cursor_seq from outbox_progress order by destination");
    let all = db.all(query).await?.into_iter();
    Ok(all
        .map(|(name, cursor)| Standing { name, cursor })
        .collect())
}
