//! Leases.

use outbox_core::{Lease, LeaseRow, StoreError};

use crate::connect::pool::Db;
use crate::sql::sql;

pub(crate) async fn claim(
    db: &mut Db,
    seen: &LeaseRow,
    instance: &str,
) -> Result<Option<Lease>, StoreError> {
    let claim = sql!(
        "update outbox_lease set owner = {instance}, epoch = epoch + 1, changed_at = utc_timestamp(6) \
          where destination = {name} and epoch = {epoch} and owner <=> {owner} \
            and not (select paused from outbox_destination where name = {name})",
        instance,
        name = seen.destination,
        epoch = seen.epoch,
        owner = seen.owner
    );
    Ok((db.run(claim).await? > 0).then(|| Lease {
        destination: seen.destination.clone(),
        owner: instance.to_owned(),
        epoch: seen.epoch + 1,
    }))
}

pub(crate) async fn release(db: &mut Db, lease: &Lease) -> Result<(), StoreError> {
    let release = sql!(
        "update outbox_lease set owner = null, changed_at = utc_timestamp(6) \
          where destination = {name} and owner = {owner} and epoch = {epoch}",
        name = lease.destination,
        owner = lease.owner,
        epoch = lease.epoch
    );
    db.run(release).await.map(drop)
}

/// # Errors
/// [`StoreError::LeaseLost`] unless `lease` is held.
pub(crate) async fn check(db: &mut Db, lease: &Lease) -> Result<(), StoreError> {
    let held = sql!(
        "select count(*) from outbox_lease \
          where destination = {name} and owner = {owner} and epoch = {epoch}",
        name = lease.destination,
        owner = lease.owner,
        epoch = lease.epoch
    );
    db.one::<bool>(held)
        .await?
        .then_some(())
        .ok_or_else(|| lost(lease))
}

pub(crate) fn lost(lease: &Lease) -> StoreError {
    StoreError::LeaseLost {
        destination: lease.destination.clone(),
        epoch: lease.epoch,
    }
}
