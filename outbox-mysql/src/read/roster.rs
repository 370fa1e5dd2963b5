//! Reads the declarations and the live relays.

use outbox_core::StoreError;
use outbox_core::fleet::{Declared, Roster};

use super::report;
use crate::connect::pool::Db;
use crate::error::corrupt;
use crate::sql::sql;

/// Reads the declarations, and the relays whose last visit is still valid.
pub(crate) async fn of_visitors(db: &mut Db) -> Result<Roster, StoreError> {
    // One statement, because every visit runs it.
    let query = sql!(
        "select utc_timestamp(6), null, null, 0, 0, false \
         union all \
         select null, null, d.config, d.control_version, coalesce(l.epoch, 0), l.owner is not null \
           from outbox_destination d left join outbox_lease l on l.destination = d.name \
         union all \
         select null, instance, config, 0, 0, false from outbox_visit \
          where timestampdiff(microsecond, visited_at, utc_timestamp(6)) < valid_for"
    );
    let mut roster = Roster::default();
    for row in db.all::<(_, _, Option<String>, _, _, _)>(query).await? {
        match row {
            (Some(now), ..) => roster.now = now,
            (_, Some(visitor), config, ..) => roster.add(visitor, config.as_deref(), None),
            (_, _, json, version, epoch, has_owner) => {
                let declared =
                    Declared::parse(&json.unwrap_or_default(), version, (epoch, has_owner));
                roster
                    .destinations
                    .push(declared.map_err(|_| corrupt("destination"))?);
            }
        }
    }
    Ok(roster)
}

/// Adds the relays that send heartbeats, and the names that destinations had.
pub(crate) async fn complete(db: &mut Db, roster: &mut Roster) -> Result<(), StoreError> {
    let configs = sql!("select instance, config from outbox_relay");
    let relays = report::relays(db).await?;
    let configs: Vec<(String, Option<String>)> = db.all(configs).await?;
    for (relay, _) in relays.into_iter().filter(|(relay, _)| relay.alive) {
        // A relay that has left between the two reads is not one without a configuration.
        if let Some((_, config)) = configs.iter().find(|(name, _)| *name == relay.instance) {
            let beat_at = roster.now - std::time::Duration::from_secs_f64(relay.silent_seconds);
            roster.add(relay.instance, config.as_deref(), Some(beat_at));
        }
    }
    roster.removed = db.all(sql!("select name from outbox_former_name")).await?;
    Ok(())
}
