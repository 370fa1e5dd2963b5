//! The status of the store and its destinations.

use outbox_core::census::Depth;
use outbox_core::{
    Counting, DestinationStatus, Reading, Status, StoreError, UnroutedStatus, consumers_of, lead_of,
};

use super::census::measure;
use crate::connect::pool::Db;
use crate::read::report::relays;
use crate::schema::destination::config;
use crate::sql::row::get;
use crate::sql::sql;

/// Returns a bounded reading. `db` must be in a snapshot.
pub(crate) async fn bounded(db: &mut Db) -> Result<Reading, StoreError> {
    reading(db, Depth::All(Counting::Bounded)).await
}

/// Returns the status and the tallies. `db` must be in a snapshot.
pub(crate) async fn reading(db: &mut Db, depth: Depth) -> Result<Reading, StoreError> {
    let relays = relays(db).await?;
    let mut measured = measure(db, depth).await?;
    let mut tallies = measured.tallies.iter_mut();
    let destinations = sql!(
        "select d.config, d.paused, l.epoch, p.cursor_seq, coalesce(d.reconciled, '') \
           from outbox_destination d join outbox_lease l on l.destination = d.name \
                join outbox_progress p on p.destination = d.name \
          order by d.name"
    );
    let destinations = db.map(destinations, |row| {
        let declared = config(&get::<String>(row, 0)?)?;
        let reconciled = serde_json::from_str(&get::<String>(row, 4)?).ok();
        let counted = tallies.next().map(|tally| tally.status_with(reconciled));
        let counted = counted.unwrap_or_default();
        Ok(DestinationStatus {
            patterns: declared.patterns.into_iter().map(String::from).collect(),
            broker: declared.broker,
            lead: lead_of(&relays, counted.owner.as_deref(), &counted.name),
            paused: get(row, 1)?,
            epoch: get(row, 2)?,
            cursor: get(row, 3)?,
            gaps: measured.gaps,
            ..counted
        })
    });
    let destinations = destinations.await?;
    let unrouted =
        sql!("select topic, messages, first_seq, last_seq from outbox_unrouted order by topic");
    let unrouted = db.all(unrouted).await?.into_iter();
    let unrouted = unrouted.map(|(topic, count, first, last)| UnroutedStatus {
        topic,
        count,
        first,
        last,
    });
    let unrouted = unrouted.collect();
    let status = Status {
        last_seq: measured.last_seq,
        destinations,
        unrouted,
        consumers: consumers_of(&relays),
        relays: relays.into_iter().map(|(relay, _)| relay).collect(),
    };
    Ok(Reading::new(status, measured.tallies))
}
