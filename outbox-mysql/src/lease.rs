//! Heartbeats and leases.

use std::ops::ControlFlow;

use outbox_core::{Beat, Board, Lease, LeaseRow, StoreError};

use crate::pool::Db;
use crate::row::get;
use crate::sql::sql;

/// Sends the heartbeat of `instance`, and reads all heartbeats and leases.
pub(crate) async fn beat(db: &mut Db, instance: &str) -> Result<Board, StoreError> {
    let statements = sql!(
        "insert into outbox_relay (instance, beat, beat_at) values ({instance}, 1, utc_timestamp(6)) \
             on duplicate key update beat = beat + 1, beat_at = utc_timestamp(6); \
         select instance, beat, utc_timestamp(6) from outbox_relay order by instance; \
         select l.destination, l.owner, l.epoch, d.paused, d.control_version \
           from outbox_lease l join outbox_destination d on d.name = l.destination \
          order by l.destination",
        instance
    );
    let mut board = Board::default();
    db.each(statements, |result, row| {
        if result == 1 {
            board.now = Some(get(row, 2)?);
            board.instances.push(Beat {
                instance: get(row, 0)?,
                beat: get(row, 1)?,
            });
        } else {
            board.leases.push(LeaseRow {
                destination: get(row, 0)?,
                owner: get(row, 1)?,
                epoch: get(row, 2)?,
                paused: get(row, 3)?,
                control_version: get(row, 4)?,
            });
        }
        Ok(ControlFlow::Continue(()))
    })
    .await?;
    Ok(board)
}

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
