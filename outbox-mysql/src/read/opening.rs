//! What a session starts from.

use outbox_core::store_rules::{HeldKeys, blocked_keys};
use outbox_core::{KeyRef, Lease, Opened, StoreError};
use sqlx::mysql::MySqlRow;

use super::lease;
use crate::connect::pool::Db;
use crate::schema::destination::config;
use crate::schema::identity::Origin;
use crate::schema::runs;
use crate::sequencer::integrity;
use crate::sql::row::get;
use crate::sql::{Sql, sql};

/// Loads the destination's state, and what holds its keys back, in one snapshot.
pub(crate) async fn load(
    db: &mut Db,
    lease: &Lease,
    origin: &Origin,
) -> Result<(Opened, HeldKeys), StoreError> {
    let name = &lease.destination;
    db.begin_snapshot().await?;
    lease::check(db, lease).await?;
    if let Some(own) = integrity::incomplete(db, Some(name)).await?.first() {
        return Err(own.error());
    }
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
    // The record of a missing message would block its key until `outbox adopt` deletes it.
    let records = sql!(
        "select d.topic, d.message_key, sum(d.state <> 'parked'), sum(d.state = 'parked') \
           from outbox_delivery d {message} \
          where d.destination = {name} and d.message_key is not null \
            and (d.state = 'parked' or d.blocks_key and d.state in ('retrying', 'dead')) \
          group by d.topic, d.message_key",
        message = runs::at("d.seq"),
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
    let seqs = sql!("select d.seq from {all}", all = blockers(name));
    let seqs = db.all(seqs).await?;
    let last_seq = runs::last_seq(db).await?;
    db.commit().await?;
    let opened = Opened {
        destination: config(&json)?,
        incarnation: origin.history.clone().unwrap_or_default(),
        publisher,
        cursor,
        last_seq,
        waiting,
        keys: blocked_keys(records, markers),
        control_version,
    };
    let held = HeldKeys::new(&opened.keys, seqs).opened_at(cursor);
    Ok((opened, held))
}

/// A `from` clause for the records that block a key of `destination`, and whose message exists.
pub(crate) fn blockers(destination: &str) -> Sql {
    sql!(
        "outbox_delivery d force index (of_state) {message} \
          where d.destination = {destination} and d.state in ('retrying', 'dead') \
            and d.blocks_key and d.message_key is not null",
        message = runs::at("d.seq"),
        destination
    )
}

fn key(row: &MySqlRow) -> Result<KeyRef, StoreError> {
    Ok(KeyRef {
        topic: get(row, 0)?,
        key: get(row, 1)?,
    })
}
