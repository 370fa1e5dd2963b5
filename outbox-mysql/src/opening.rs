//! What a session starts from.

use outbox_core::store_rules::blocked_keys;
use outbox_core::{Destination, KeyRef, Lease, Opened, StoreError};
use sqlx::mysql::MySqlRow;

use crate::error::corrupt;
use crate::head::Origin;
use crate::pool::Db;
use crate::row::get;
use crate::sql::sql;
use crate::{lease, runs};

/// Loads the destination's state, in one snapshot.
pub(crate) async fn load(
    db: &mut Db,
    lease: &Lease,
    origin: &Origin,
) -> Result<Opened, StoreError> {
    let name = &lease.destination;
    db.begin_snapshot().await?;
    lease::check(db, lease).await?;
    let destination = sql!(
        "select d.config, d.control_version, p.cursor_seq, d.publisher, \
                (select count(*) from outbox_delivery \
                  where destination = {name} and state in ('retrying', 'scheduled')) \
           from outbox_destination d join outbox_progress p on p.destination = d.name \
          where d.name = {name}",
        name
    );
    let (json, control_version, cursor, publisher, waiting): (String, _, _, _, _) =
        db.one(destination).await?;
    let records = sql!(
        "select topic, message_key, sum(state <> 'parked'), sum(state = 'parked') \
           from outbox_delivery \
          where destination = {name} and message_key is not null \
            and (state = 'parked' or blocks_key and state in ('retrying', 'dead')) \
          group by topic, message_key",
        name
    );
    let records = db
        .map(records, |row| Ok((key(row)?, get(row, 2)?, get(row, 3)?)))
        .await?;
    let markers = sql!(
        "select topic, message_key, from_seq from outbox_parked_key where destination = {name}",
        name
    );
    let markers = db.map(markers, |row| Ok((key(row)?, get(row, 2)?))).await?;
    let last_seq = runs::last_seq(db).await?;
    db.commit().await?;
    Ok(Opened {
        destination: config(&json)?,
        incarnation: origin.history.clone().unwrap_or_default(),
        publisher,
        cursor,
        last_seq,
        waiting,
        keys: blocked_keys(records, markers),
        control_version,
    })
}

/// Parses a destination as it was declared.
pub(crate) fn config(json: &str) -> Result<Destination, StoreError> {
    serde_json::from_str(json).map_err(|_| corrupt("destination"))
}

fn key(row: &MySqlRow) -> Result<KeyRef, StoreError> {
    Ok(KeyRef {
        topic: get(row, 0)?,
        key: get(row, 1)?,
    })
}
